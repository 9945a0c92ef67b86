"""The order in which requests reach the store, in virtual time."""

from types import SimpleNamespace

import pytest

from flaredb.model.commands import PUT, Checksum, Get, Request, Scan, TxnRead, TxnWrite, Write
from flaredb.model.errors import ServerIsBusy
from flaredb.model.limits import KIB, MIB
from flaredb.security.rights import Caller
from flaredb.server.fair_queue import accounts
from flaredb.server.fair_queue.accounts import Accounts
from flaredb.server.fair_queue.gate import RUNNING_SECONDS, Gate
from flaredb.store.messages import RequestsReceived
from flaredb.txn.commands import BatchRollback, KvScan, Mutation, Op, Prewrite


class Connection:
    def __init__(self, name="", host="10.0.0.1"):
        self.caller = Caller(name, host)
        self.streams = {}
        self.is_closed = False
        self.uncounted_bytes = 0


class Rig:
    """The gate's event loop, its store and its sink."""

    def __init__(self):
        self.now_s = 1000.0
        self.timers = []
        self.in_store = []
        self.results = []
        self.accounts = Accounts()
        self.gate = Gate(lambda item: self.in_store.extend(item.requests), self.accounts, self)

    def time(self):
        return self.now_s

    def call_at(self, at_s, function):
        timer = (at_s, function)
        self.timers.append(timer)
        return SimpleNamespace(cancel=lambda: self.timers.remove(timer))

    def call_later(self, delay_s, function):
        return self.call_at(self.now_s + delay_s, function)

    def call_soon(self, function):
        return self.call_later(0, function)

    def answer(self, _slot, result):
        self.results.append(result)

    def flush(self):
        pass

    def is_given_up(self, _slot):
        return False

    def run(self, seconds=0.0):
        end_s = self.now_s + seconds
        while self.timers and (timer := min(self.timers, key=lambda timer: timer[0]))[0] <= end_s:
            self.timers.remove(timer)
            self.now_s = max(self.now_s, timer[0])
            timer[1]()
        self.now_s = end_s

    def send(self, connection, *commands):
        requests = [Request((self, 0), command, 1, 1, 1, 1, client=connection) for command in commands]
        self.gate.submit(RequestsReceived(requests))

    def serve(self, seconds=0.0):
        """Let time pass, then answer and return what has reached the store."""
        self.run(seconds)
        served, self.in_store = self.in_store, []
        for request in served:
            sink, slot = request.token
            sink.answer(slot, None)
            sink.flush()
        return served

    def commands(self, seconds=0.0):
        return [request.command for request in self.serve(seconds)]

    def visit(self, connection):
        self.send(connection, GET)
        self.serve()
        return connection


GET = Get(0, b"k")


def put(size_bytes=MIB, key=b"k"):
    return Write([(PUT, 0, key, b"")], size_bytes)


def prewrite(start_ts, size_bytes=10):
    return TxnWrite(Prewrite([Mutation(Op.PUT, b"k")], b"k", start_ts, 3000), size_bytes)


@pytest.fixture
def rig():
    return Rig()


LARGE = [put(), prewrite(0, MIB), Scan(0, b"", b"", 4096), TxnRead(KvScan(b"", b"", 4096, 1)), Checksum([])]


@pytest.mark.parametrize("large", LARGE)
@pytest.mark.parametrize("light_host", ["10.0.0.1", "10.0.0.2"])
@pytest.mark.parametrize("connections", [1, 8])
def test_a_light_client_finds_one_large_request_before_it(rig, large, light_host, connections):
    light = rig.visit(Connection(host=light_host))
    for _ in range(connections):
        rig.send(Connection(), *[large] * (32 // connections))
    for _ in range(32):
        rig.run()
        rig.send(light, GET)
        assert rig.commands() == [large, GET]
    assert not rig.serve(5)
    assert len(rig.results) == 1 + 64


def test_a_single_client_never_waits(rig):
    rig.visit(Connection(host="10.0.0.2")).is_closed = True
    rig.visit(Connection(host="10.0.0.3"))
    rig.run(accounts.IDLE_SECONDS)
    for _ in range(4):
        rig.send(Connection(), *[put()] * 8)
    assert len(rig.in_store) == 32


def test_all_that_waits_goes_once_the_other_client_has_left(rig):
    light = rig.visit(Connection("light"))
    rig.send(Connection("flood"), *[put()] * 32)
    assert len(rig.serve()) == 1
    light.is_closed = True
    assert len(rig.serve()) == 31


def test_clients_share_by_bytes_however_many_connections_they_have(rig):
    few = rig.visit(Connection("few"))
    for number in range(16):
        rig.send(Connection("many", f"10.0.1.{number}"), *[put()] * 4)
    rig.send(few, *[put(128 * KIB)] * 512)
    sizes = {"few": 0, "many": 0}
    for _ in range(20):
        for request in rig.serve():
            sizes[request.client.caller.name] += request.command.size_bytes
    assert sizes == {"few": 20 * MIB, "many": 20 * MIB}


def test_a_program_with_few_requests_passes_the_queues_of_its_address(rig):
    light = rig.visit(Connection())
    for _ in range(8):
        rig.send(Connection(), *[put()] * 8)
    for _ in range(10):
        rig.serve()
    rig.send(light, medium := put(100 * KIB))
    assert rig.commands()[0] is medium


def test_gets_of_large_values_take_turns_too(rig):
    rig.visit(Connection("light"))
    flood = rig.visit(Connection("flood"))
    flood.uncounted_bytes += 4 * MIB
    rig.send(flood, *[GET] * 32)
    assert len(rig.serve()) == 1


def test_a_request_that_hangs_holds_up_its_client_only_briefly(rig):
    rig.visit(Connection("light"))
    rig.send(Connection("flood"), put(), put())
    rig.run()
    assert len(rig.in_store) == 1
    rig.run(RUNNING_SECONDS * 1.1)
    assert len(rig.in_store) == 2


def test_writes_of_a_connection_keep_their_order_and_end_with_it(rig):
    rig.visit(Connection("light"))
    flood, writes = Connection("flood"), [put(key=b"1"), put(key=b"2"), put(1, b"3"), put(key=b"4"), put(key=b"5")]
    for write in writes:
        rig.send(flood, write)
    assert rig.commands() + rig.commands() == writes[:3]
    flood.is_closed = True
    assert not rig.serve(5)
    assert [type(result) for result in rig.results[-2:]] == [ServerIsBusy] * 2


def test_a_rollback_goes_ahead_with_its_prewrite_and_all_goes_when_the_store_stops(rig):
    rig.visit(Connection("light"))
    rollback = TxnWrite(BatchRollback([b"k"], 3), 1)
    rig.send(Connection("app"), put(), put(), prewrite(3), rollback)
    assert rig.commands() == [prewrite(3), rollback, put()]
    rig.gate.close()
    assert (rig.commands(), rig.timers) == ([put()], [])


def test_the_busiest_client_is_named_and_idle_ones_are_forgotten(rig, monkeypatch):
    monkeypatch.setattr(accounts, "ACCOUNTS_MAX", 3)
    rig.send(Connection("writer"), put())
    rig.send(Connection("finds little"), *[Scan(0, b"", b"", 10_000)] * 5)
    for number in range(4):
        rig.visit(Connection(host=f"10.0.0.{number}"))
    rig.serve(1)
    assert rig.accounts.busiest == "writer"
    report = rig.accounts.report(10, rig.now_s)
    assert [each["client"] for each in report] == ["writer", "finds little", accounts.OTHERS, "10.0.0.0"]
    assert (report[0]["requests_per_s"], report[0]["bytes_written_per_s"]) == (1, MIB)
    rig.run(20)
    assert (rig.accounts.flows, rig.accounts.busiest, rig.timers) == ({}, "", [])
