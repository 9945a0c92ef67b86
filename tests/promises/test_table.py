"""Every kind of write (kinds.py) against every promise, with each shortcut on and off (conftest.py).

A test is a column. It disturbs the call, and compares it with an undisturbed one. More columns need situations of
their own: test_abandoned.py, test_guesses.py and test_memory.py.
"""

import asyncio
from functools import cache
from typing import NamedTuple

import pytest

from flaredb import aio
from flaredb.errors import ClientError, ClosedError, TimeoutError
from flaredb.recipes import aio as recipes
from flaredb.recipes.aio.cache import Cached
from flaredb.sim.world import MS
from flaredb.txn.commands import Commit, ConditionalWrite, Prewrite
from tests.promises.kinds import KINDS
from tests.promises.rig import Rig, outcome, shape

TIMEOUT_S = 1
PATIENT_S = 40

NO_WRITES = {
    *("get", "get_many", "get_dict", "ttl", "scan", "page", "keys", "values", "items", "watch", "count", "checksum"),
    *("estimate_size", "new_id", "ping", "close", "snapshot", "view", "within", "table", "tables", "index", "check"),
    *("get_for_update", "lock", "rollback", "join", "require", "holder", "leader", "wait", "dead_letters"),
    *("reason", "stats", "check_upgrade", "to_arrow"),
}
CALLED_BY = {"Queue.finish": "Job.done", "Queue.give_back": "Job.retry", "Queue.extend": "Job.extend"}


def test_every_method_that_writes_has_a_row():
    rows = {name.split()[0] for name in KINDS}
    classes = [aio.Database, aio.Transaction, aio.View, aio.Table, aio.IndexWrites, Cached]
    classes += [getattr(recipes, name) for name in recipes.__all__ if not name.endswith("Error")]
    missing = []
    for each in classes:
        for name in dir(each):
            if not name.startswith("_") and callable(getattr(each, name)) and name not in NO_WRITES:
                is_shared = each in (aio.Transaction, aio.View) and hasattr(aio.Database, name)
                method = f"{'Database' if is_shared else each.__name__}.{name}"
                missing += [method] * (CALLED_BY.get(method, method) not in rows)
    assert not missing, "add a row to kinds.py, or the name to NO_WRITES"


class Undisturbed(NamedTuple):
    result: object
    before: list
    after: list
    keys: list
    """Those that the call changes."""
    sent: list
    """Its requests until it returns."""


def play(name, off, test, timeout_s=TIMEOUT_S, stores=1):
    """Run ``test(rig, db, call)``, where ``call()`` makes the write."""
    kind = KINDS[name]

    async def prepared(rig):
        db = await rig.open(timeout_s)
        subject = await kind.prepare(db)
        await asyncio.sleep(0.1)
        db.link.sent.clear()
        return await test(rig, db, lambda: outcome(kind.call(subject, timeout_s)))

    return Rig(off, kind.bounds, stores).run(prepared)


@cache
def undisturbed(name, off):
    async def test(rig, db, call):
        before, result, sent = await rig.rows(), await call(), list(db.link.sent)
        after = await rig.rows()
        keys = sorted({key for key, _ in before.items() ^ after.items()})
        assert keys, result
        return Undisturbed(result, shape(before), shape(after), keys, sent)

    return play(name, off, test)


async def check_told_the_truth(rig, name, usual, told):
    rows = shape(await rig.rows())
    if not isinstance(told, ClientError):
        assert KINDS[name].is_quiet or (told, rows) == (usual.result, usual.after)
    elif KINDS[name].commits == 1:
        assert rows in [usual.before, *[usual.after] * told.undetermined], told


def time_limit_s(name):
    return KINDS[name].commits * (KINDS[name].timeout_s or TIMEOUT_S) + 0.1


def kinds(wanted=lambda _kind: True, is_costly=False, **variants):
    """Run a test for the rows that are wanted, and for all values of one further argument, if ``variants`` has one.

    ``is_costly``: only `make nightly` switches shortcuts off.
    """

    def with_rows(test):
        test.rows, test.is_costly, test.variants = wanted, is_costly, variants
        return test

    return with_rows


@kinds()
def test_no_shortcut_changes_what_it_does(name, off):
    run_anew = undisturbed.__wrapped__  # reach.py must see the run
    assert run_anew(name, off)[:3] == undisturbed(name, () if off else ("conditional_writes",))[:3]


# ---------------------------------------------------------------- it gets its turn


def patience(off):
    """A write joins the store's line after HOLDERS_MAX holders, in each form of commit that it tries. Rivals pass while
    it asks about a holder or pauses, and without one of the shortcuts that can be up to three times as many."""
    return 3 if len(off) == 1 else 1


async def among(rivals, call, passes_max):
    """The outcome of a call while each rival repeats its own."""
    passes = []

    async def repeat(rival):
        while len(passes) < passes_max:
            passes.append(await rival())

    tasks = [asyncio.create_task(repeat(rival)) for rival in rivals]
    await asyncio.sleep(0.01)
    told = await call()
    has_starved, passes_max = len(passes) >= passes_max, 0
    await asyncio.gather(*tasks)
    assert not has_starved
    return told


@kinds(lambda kind: not kind.gives_way, rivals_commit=[True, False])
def test_it_gets_its_turn_on_keys_that_are_always_locked(name, off, rivals_commit):
    usual = undisturbed(name, off)

    async def test(rig, _db, call):
        async def hold(key, hold_s):
            async with rig.other.transaction(pessimistic=True) as txn:
                await txn.lock(key)
                if rivals_commit:
                    await txn.delete(b"~%r" % hold_s)
                await asyncio.sleep(hold_s)

        holds = zip([usual.keys[0], usual.keys[-1]] * 2, (0.031, 0.043, 0.037, 0.047), strict=True)
        rivals = [lambda each=each: outcome(hold(*each)) for each in holds]
        # If it keeps meeting the same key, it waits for nine holders in each of two forms, while up to 72 rivals pass.
        told = await among(rivals, call, 80 * KINDS[name].commits * patience(off))
        assert (told, shape(await rig.rows())) == (usual.result, usual.after)

    # The turns are in the store's line, so that is no mere shortcut here.
    play(name, tuple(each for each in off if each != "write_lock_waits"), test, PATIENT_S)


@kinds(lambda kind: kind.repeats)
def test_it_gets_its_turn_beside_a_client_that_is_nearer(name, off):
    async def test(rig, db, call):
        subject = await KINDS[name].prepare(rig.other)
        rig.cluster.network.slow_down(db.link.name, "s1", 20 * MS)
        assert not isinstance(
            await among([lambda: KINDS[name].call(subject, PATIENT_S)], call, 100 * patience(off)), ClientError
        )

    play(name, tuple(each for each in off if each != "write_lock_waits"), test, PATIENT_S)


# ---------------------------------------------------------------- it keeps its deadline


@kinds()
def test_it_keeps_its_deadline_behind_a_lock(name, off):
    usual = undisturbed(name, off)

    async def test(rig, _db, call):
        async with rig.locked(usual.keys):
            began_s, told = rig.now_s, await call()
            assert rig.now_s - began_s <= time_limit_s(name)
        assert KINDS[name].is_quiet or KINDS[name].gives_way or getattr(told, "retryable", False), told
        await check_told_the_truth(rig, name, usual, told)

    play(name, off, test)


@kinds()
def test_it_keeps_its_deadline_if_the_store_is_slow_and_then_silent(name, off):
    usual = undisturbed(name, off)

    async def test(rig, db, call):
        rig.cluster.network.slow_down(db.link.name, "s1", 150 * MS)
        db.link.holds = lambda: db.link.prewrites
        began_s, told = rig.now_s, await call()
        assert rig.now_s - began_s <= time_limit_s(name)
        assert KINDS[name].is_quiet or isinstance(told, TimeoutError) or told.undetermined, told
        assert shape(await rig.rows()) == usual.before

    play(name, off, test)


# ---------------------------------------------------------------- cancel, close and exceptions


@kinds()
def test_a_commit_that_has_started_continues_after_a_cancellation(name, off):
    usual, kind = undisturbed(name, off), KINDS[name]

    async def test(rig, db, call):
        async with rig.locked(usual.keys):
            task = asyncio.create_task(call())
            await asyncio.sleep(0.3)
            is_committing = db.link.core.local.under_way.commits or ConditionalWrite in map(type, db.link.sent)
            task.cancel()
            await asyncio.sleep(0.3)
        await asyncio.sleep(1.5)
        assert not rig.locks()
        assert task.cancelled() or kind.gives_way
        if kind.commits == 1:
            is_finished = is_committing or name.startswith(("Queue.", "Job."))  # these finish their writes anyway
            assert shape(await rig.rows()) == (usual.after if is_finished else usual.before)
        elif kind.is_undone and task.cancelled():
            assert await call() == usual.result

    play(name, off, test, PATIENT_S)


@kinds(lambda kind: kind.commits == 1, delay_s=[0.3, 30])
def test_close_waits_a_moment_for_its_commit(name, off, delay_s):
    usual = undisturbed(name, off)

    async def test(rig, db, call):
        has_begun = asyncio.Event()
        db.link.on_send = lambda: db.link.prewrites and has_begun.set()
        db.link.prewrite_delay_s = delay_s
        task = asyncio.create_task(call())
        await has_begun.wait()
        began_s = rig.now_s
        await db.close()
        told = await task
        assert rig.now_s - began_s <= 1.1
        assert told == usual.result if delay_s < 1 else isinstance(told, ClosedError) or told.undetermined
        await check_told_the_truth(rig, name, usual, told)

    play(name, off, test, PATIENT_S)


@pytest.mark.parametrize("closes", [False, True])
@pytest.mark.parametrize("block", ["optimistic", "pessimistic", "run_transaction", "view", "snapshot", "lock"])
def test_an_exception_leaves_a_block_as_it_is(block, off, closes):
    async def test(rig):
        db = await rig.open()

        async def work(txn):
            if hasattr(txn, "put"):
                await txn.put(b"a", b"1")
            if closes:
                await db.close()
            raise ZeroDivisionError

        async def run():
            if block == "run_transaction":
                await db.run_transaction(work, pessimistic=True)
            others = {
                "view": db.view(b"v/").transaction,
                "snapshot": db.snapshot,
                "lock": lambda: recipes.Lock(db, b"l"),
            }
            async with others.get(block, lambda: db.transaction(pessimistic=block == "pessimistic"))() as entered:
                await work(entered)

        with pytest.raises(ZeroDivisionError):
            await run()
        await asyncio.sleep(0.1)
        assert (rig.locks(), await rig.other.get_dict([b"a", b"v/a"])) == ([], {})

    Rig(off).run(test)


# ---------------------------------------------------------------- slow responses and late requests


@kinds()
def test_a_slow_response_costs_one_retry(name, off):
    usual = undisturbed(name, off)

    async def test(rig, db, call):
        db.link.prewrite_delay_s = 2.1
        assert (await call(), shape(await rig.rows())) == (usual.result, usual.after)
        assert db.link.prewrites <= 2 * sum(isinstance(command, Prewrite) for command in usual.sent)

    play(name, off, test, PATIENT_S)


@kinds(then=["a read", "a newer value", "the manual's procedure"])
def test_a_late_request_changes_nothing(name, off, then):
    """The client is cut off at each request of its commit. For the manual's procedure its clock also leaps then."""
    usual, kind = undisturbed(name, off), KINDS[name]
    leaps = then == "the manual's procedure" and not kind.is_quiet

    async def test(rig, db, call, at):
        link, now_ms = db.link, db.link.core.now_ms
        link.holds = lambda: len(link.sent) > at
        link.core.now_ms = lambda: now_ms() + 60_000 * (leaps and link.holds())
        told = await call()
        keys = [each.key for command in link.sent if isinstance(command, Prewrite) for each in command.mutations]
        key = max(keys) if then == "a read" else min(keys)
        while leaps and getattr(told, "undetermined", False) and await rig.other.new_id() <= told.last_commit_ts:
            await asyncio.sleep(0.1)
        if then == "a newer value":
            await rig.other.put(key, value := b"77")
        else:
            value = await rig.other.get(key)
        link.deliver()
        await asyncio.sleep(0.1)
        rows = await rig.rows()
        assert rows.get(key, [None])[0] == value
        if then == "a newer value":
            assert rows[key] == (value, False)
        elif kind.commits == 1:
            assert shape(rows) == (usual.before if isinstance(told, ClientError) else usual.after)

    deciding = [at for at, command in enumerate(usual.sent) if isinstance(command, Prewrite | Commit)]
    for at in deciding[:1] if kind.timeout_s else deciding:  # later steps of a table's jobs may take ten minutes
        play(name, off, lambda *arguments, at=at: test(*arguments, at))
