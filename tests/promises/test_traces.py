"""A trace has the names of the program's calls, all of their requests, and the story of each transaction."""

import asyncio

import pytest

from flaredb.errors import ConflictError, LockTimeoutError
from tests.integrations.test_opentelemetry import traces  # noqa: F401
from tests.promises.kinds import hit, keys, pages, pages_of
from tests.promises.rig import Rig, outcome
from tests.promises.slow_link import SlowLink
from tests.promises.test_table import kinds, play

# ruff: noqa: F811

ROOTS = {
    "Transaction.commit": {"transaction"},
    "Transaction.insert": {"run_transaction"},
    "Table.insert under a lease": {"run_transaction"},
    "Table.put_many after a scan": {"run_transaction"},
    "Election.run": {"Lock.acquire", "Lock.release"},
}
"""Of the rows that are not named after their outermost call."""

IN_TRANSACTIONS = {"get", "scan", "put", "put_many", "insert", "increment", "add", "append", "delete_range", "commit"}


def children(spans, parent):
    return [span for span in spans if span.parent is not None and span.parent.span_id == parent.context.span_id]


def conflicts(span):
    return [event.attributes for event in span.events if event.name == "conflict"]


@kinds(is_costly=True)
def test_a_write_is_one_span_with_all_its_requests(name, off, traces):
    async def test(_rig, db, call):
        traces.take()
        await call()
        probes = sum(getattr(command, "asks_version", False) for command in db.link.sent)
        return len(db.link.sent), probes, traces.take()

    sent, probes, spans = play(name, off, test)
    roots, method = [span for span in spans if span.parent is None], name.split()[0]
    if name in ROOTS:
        assert {span.name for span in roots} == ROOTS[name]
    else:
        assert [span.name for span in roots] in ([method], [method.partition(".")[2]])
    counted = sum(span.attributes["flaredb.requests"] for span in roots)
    assert 0 < sent - probes <= counted <= sent  # a probe of the version in the background serves the whole client
    assert all(span.attributes["flaredb.regions"] for span in roots)
    if roots[0].name.endswith("transaction"):
        assert {span.name for span in children(spans, roots[0])} <= IN_TRANSACTIONS
        assert sum(span.attributes["flaredb.requests"] for span in children(spans, roots[0])) == counted
    else:
        assert spans == roots
        assert ("db.collection.name" in roots[0].attributes) == name.startswith(("Table", "Index"))


def test_attempts_and_conflicts(off, traces):
    async def test(rig):
        db, rivals = await rig.open(), [1, 2]
        table = await pages(db)

        async def work(txn):
            page = await table.within(txn).get(3)
            if rivals and rivals.pop():
                await pages_of(rig.other).update(3, hit)
            await table.within(txn).put(hit(page))

        traces.take()
        await db.run_transaction(work)
        return traces.take()

    *spans, txn = Rig(off).run(test)
    assert (txn.name, txn.attributes["flaredb.attempts"], txn.status.is_ok) == ("run_transaction", 3, True)
    assert children(spans, txn) == spans
    own = [(span.attributes["flaredb.attempt"], span.name) for span in spans if span.name != "update"]
    assert own == [(attempt, name) for attempt in (1, 2, 3) for name in ("get", "put", "commit")]
    assert [(it["flaredb.attempt"], it["db.collection.name"]) for it in conflicts(txn)] == [(1, "pages"), (2, "pages")]


def test_a_block_that_loses_does_not_name_its_key(off, traces):
    async def test(rig):
        view = (await rig.open()).view("", "json")

        async def lose():
            async with view.transaction() as txn:
                await txn.put("z", await txn.get("secret"))
                await rig.other.put(b"secret", b"1")

        traces.take()
        assert isinstance(await outcome(lose()), ConflictError)
        async with rig.locked([b"secret"]):
            assert isinstance(await outcome(view.put("secret", 2, timeout=1)), LockTimeoutError)
        return traces.take()

    spans = Rig(off).run(test)
    txn = next(span for span in spans if span.name == "transaction")
    assert [span.name for span in children(spans, txn)] == ["get", "put", "commit"]
    assert (txn.attributes["error.type"], len(conflicts(txn))) == ("ConflictError", 1)
    waiter = [span for span in spans if span.name == "put"][-1]
    assert [event.name for event in waiter.events] == ["lock wait", "conflict"]
    assert not [span.name for span in spans if "secret" in span.to_json()]


@pytest.mark.thorough
@pytest.mark.parametrize("name", ["View.update", "Table.update", "Database.put_many across regions"])
def test_calls_that_retry_by_themselves_tell_each_conflict(name, traces):
    async def test(rig, db, call):
        rng = rig.world.rng("test")
        SlowLink(rig, db, round_trip_s=0).extra_s = lambda _command: rng.random() / 500  # so the calls interleave
        traces.take()
        await asyncio.gather(*(call() for _ in range(6)))
        return traces.take()

    spans = play(name, (), test, timeout_s=30)
    assert len(spans) == 6
    assert any(map(conflicts, spans))
    assert all(span.attributes["flaredb.attempts"] == len(conflicts(span)) + 1 for span in spans)


@pytest.mark.thorough
def test_spans_end_however_their_calls_do(traces):
    async def test(rig):
        db = await keys(await rig.open())
        table = await pages(db)
        traces.take()
        await anext(table.scan())
        await db.transaction().get(b"a")
        with pytest.raises(KeyError):
            async with db.transaction() as txn:
                await txn.pop(b"missing")
        db.link.prewrite_delay_s = 0.5
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(db.put(b"a", b""), 0.1)
        await asyncio.sleep(2)
        return traces.take_names()

    assert sorted(Rig().run(test)) == ["get", "pop", "put", "scan", "transaction", "transaction"]


def test_the_programs_own_span_within_a_transaction_keeps_its_calls(traces):
    async def work(txn):
        await txn.get(b"a")
        with traces.tracer.start_as_current_span("pricing"):
            await txn.put(b"a", b"")

    async def test(rig):
        db = await rig.open()
        traces.take()
        with traces.tracer.start_as_current_span("request"):
            async with db.transaction() as txn:
                await work(txn)
            in_block = traces.take()
            await db.run_transaction(work)
            return in_block, traces.take()

    for get, put, pricing, commit, txn in Rig().run(test):
        assert (get.parent, put.parent, commit.parent) == (txn.context, pricing.context, txn.context)
        assert [link.context for link in (*get.links, *put.links, *commit.links)] == [txn.context]
