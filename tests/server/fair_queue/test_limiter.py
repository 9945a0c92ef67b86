"""The rates that limited clients get, in virtual time."""

from types import SimpleNamespace

import pytest

from flaredb.model.client_limits import ClientLimit
from flaredb.model.commands import CasResult, Request, TxnRead, TxnWrite
from flaredb.model.limits import KIB, MIB
from flaredb.security.rights import Caller
from flaredb.server.fair_queue.budgets import Budgets
from flaredb.server.fair_queue.limiter import DELAYED_BYTES_MAX, Limiter
from flaredb.store.messages import RequestsReceived
from flaredb.txn.answers import PrewriteAnswer
from flaredb.txn.commands import BatchRollback, Commit, KvScan, TxnHeartBeat
from flaredb.wire.link_metadata import link_metadata

from .test_gate import GET, Connection, Rig, prewrite, put


class Limited(Rig):
    """A store that answers after 1 ms, and callers that each make one call after the other."""

    def __init__(self, requests=0, size_bytes=0):
        super().__init__()
        self.limiter = Limiter(self._take, self.accounts.budgets, self)
        self.limiter.set_limits({"app": ClientLimit(requests, size_bytes)})
        self.app = Connection("app")

    def _take(self, item):
        for request in item.requests:
            self.in_store.append(request.command)
            self.call_later(0.001, lambda request=request: self._answer(request))

    def _answer(self, request):
        sink, slot = request.token
        sink.answer(slot, getattr(request.call, "value", None))
        sink.flush()

    def answer(self, slot, result):
        slot(result)

    def ask(self, *commands, timeout_s=60, value=None, done=None, client=None):
        call = timeout_s and SimpleNamespace(remaining_s=timeout_s, value=value)
        token, client = (self, done or self.results.append), client or self.app
        requests = [Request(token, each, 1, 1, 1, 1, client=client, call=call) for each in commands]
        self.limiter.submit(RequestsReceived(requests))

    def repeat(self, command, callers=1, **options):
        """The list of their results, which must be no errors."""
        results = []

        def done(result):
            assert not isinstance(result, Exception)
            results.append(result)
            self.ask(command, done=done, **options)

        self.ask(*[command] * callers, done=done, **options)
        return results


@pytest.mark.thorough
@pytest.mark.parametrize("size", [200, 2 * KIB, 10 * KIB, 100 * KIB, 600 * KIB])
@pytest.mark.parametrize("callers", [1, 40])
@pytest.mark.parametrize("kind", ["put", "get", "one transaction"])
def test_a_limit_of_bytes_holds_for_any_size(size, callers, kind):
    rig = Limited(size_bytes=20 * KIB)
    command = {"put": put(size), "get": GET, "one transaction": prewrite(1, size)}[kind]
    results = rig.repeat(command, callers, timeout_s=1e6, value=bytes(size) if kind == "get" else None)
    rig.run(1)
    results.clear()
    rig.run(30)
    assert len(results) * size / 30 == pytest.approx(20 * KIB, rel=0.1)


@pytest.mark.thorough
@pytest.mark.parametrize("callers", [1, 200])
def test_a_limit_of_requests_holds_for_all_connections_and_for_nobody_else(callers):
    rig = Limited(requests=20)
    results = [rig.repeat(GET, client=Connection("app")) for _ in range(callers)]
    rig.ask(*[GET] * 50, client=Connection("other"))
    rig.run(0.01)
    assert len(rig.results) == 50
    rig.run(30)
    assert sum(map(len, results)) == pytest.approx(600, rel=0.05)


def test_small_calls_pass_large_ones_and_all_keep_to_the_rate():
    rig = Limited(size_bytes=100 * KIB)
    sizes = {500 * KIB: 60, 10 * KIB: 5, 500: 0.5}
    writes = {size: rig.repeat(put(size), timeout_s=each) for size, each in sizes.items()}
    reads = {size: rig.repeat(GET, value=bytes(size), timeout_s=each) for size, each in sizes.items()}
    rig.run(30)
    assert all(len(each) >= 2 for each in (*writes.values(), *reads.values()))
    assert sum(size * len(writes[size] + reads[size]) for size in sizes) / 30 == pytest.approx(100 * KIB, rel=0.2)


@pytest.mark.parametrize(("timeout_s", "wait_s"), [(None, 10), (5, 4.5), (0.4, 0.2)])
def test_a_request_is_refused_before_its_deadline(timeout_s, wait_s):
    rig = Limited(size_bytes=KIB)
    rig.ask(put(), put(), timeout_s=timeout_s)
    rig.run(wait_s - 0.01)
    assert rig.results == [None]
    rig.run(0.02)
    assert 'limited client "app" to 1' in str(rig.results[1])
    rig.run(2000)
    assert (len(rig.in_store), rig.timers, rig.accounts.budgets.delayed) == (1, [], {})


def test_a_request_that_became_late_while_the_store_paused_is_refused():
    rig = Limited(size_bytes=MIB)
    rig.ask(put(), put(), timeout_s=5)
    rig.now_s += 4.9
    rig.run(1)
    assert (len(rig.in_store), len(rig.results)) == (1, 2)


@pytest.mark.parametrize("answer", [CasResult(succeeded=False, previous=bytes(MIB)), PrewriteAnswer(result=bytes(MIB))])
def test_the_values_that_writes_return_count(answer):
    rig = Limited(size_bytes=MIB)
    results = rig.repeat(put(10), value=answer)
    rig.run(30)
    assert len(results) == pytest.approx(30, abs=3)


def test_a_frame_of_our_client_does_not_wait():
    rig = Limited(size_bytes=KIB)
    rig.app.streams[1] = SimpleNamespace(head=SimpleNamespace(metadata=link_metadata(bytes(16), 1)))
    rig.ask(put(), put(), timeout_s=None)
    assert "limited" in str(rig.results[0])


def test_transactions_with_locks_go_first_and_a_rollback_ends_what_waits():
    rig = Limited(requests=1)
    check = TxnRead(KvScan(b"", b"", 1, 5, resolved_locks=frozenset([1])))
    ends = [TxnWrite(each, 1) for each in (TxnHeartBeat(b"k", 1, 9), Commit([b"k"], 1, 5), BatchRollback([b"k"], 2))]
    rig.ask(prewrite(1), GET, prewrite(2), prewrite(1), check, *ends)
    assert rig.in_store == [prewrite(1), prewrite(1), check, *ends]
    rig.run(30)
    assert rig.in_store[6:] == [GET]


@pytest.mark.parametrize("end", ["close", "refuse_waiting"])
def test_what_waits_is_bounded_and_is_not_lost(end):
    rig = Limited(requests=1)
    rig.ask(*[put()] * 200)
    count, size_bytes = rig.accounts.budgets.delayed[rig.app]
    assert size_bytes <= DELAYED_BYTES_MAX
    getattr(rig.limiter, end)()
    rig.run(0.01)
    assert (len(rig.results), len(rig.in_store), rig.timers) == (200, 1 + count * (end == "close"), [])


@pytest.mark.parametrize(
    ("name", "caller", "applies"),
    [
        ("anonymous", Caller("", "10.0.0.1"), True),
        ("anonymous", Caller("app", "10.0.0.1", True), False),
        ("10.0.0.1", Caller("", "::ffff:10.0.0.1"), True),
        ("2001:DB8:0::1", Caller("", "2001:db8::1"), True),
        ("10.0.0.1", Caller("app", "10.0.0.1", True), True),
        ("10.0.0.1", Caller("operator", "10.0.0.1"), False),
    ],
)
def test_names(name, caller, applies):
    budgets = Budgets()
    budgets.set_limits({name: ClientLimit(1, MIB)})
    assert (budgets.of(caller) is not None) == applies
