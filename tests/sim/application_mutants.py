"""Known bugs that the application on flaredb.aio finds, inserted as mutant.py does it."""

import asyncio
from itertools import cycle

from flaredb import aio
from flaredb.client.core.steps import Wait
from flaredb.client.core.txn.commit import protocol
from flaredb.client.core.txn.reads import single_lookups
from flaredb.client.core.txn.shared.read_credit import ReadCredit
from flaredb.client.tables import aio_loading, aio_updates
from flaredb.pd.cluster.schedule_messages import AddOperator
from flaredb.recipes.aio import Job
from flaredb.recipes.aio.database_jobs import DatabaseJobs
from flaredb.rpc.timestamps import Timestamps
from flaredb.sim.application import processes
from flaredb.sim.application.accounts import Accounts
from flaredb.sim.application.deliveries import Parcel
from flaredb.sim.application.numbers import IN_A_ROW, Numbers
from flaredb.sim.workloads.admin import Admin
from flaredb.store.txn import single_gets
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.store.txn.single_gets import SingleGets
from flaredb.txn.commands import MAX_TS, KvBatchGet, KvScan

from .mutant import Mutant
from .shapes import application, only_calls, with_late_syncs

ACCOUNTS = application("accounts")
OVERTAKING = only_calls(Accounts, "update", "read_after_snapshot")


def _forgotten(kind):
    true = SingleGets.note_read

    def note_read(self, read, *more):
        return true(SingleGets(self._pd_time) if isinstance(read, kind) else self, read, *more)

    return [(SingleGets, "note_read", note_read)]


def _rows_without_a_limit():
    return [(single_lookups, "KvBatchGet", lambda keys, _limit, **fields: KvBatchGet(keys, MAX_TS, **fields))]


def _late_rows(read, keys, get_all=single_lookups._Read._get_all):
    yield Wait(100)
    yield from get_all(read, keys)


def _move_a_leader(admin):
    if regions := admin._regions():
        admin._call(AddOperator(admin._operator("leader", admin._rng.choice(regions))))


LATE_ROWS = (
    *only_calls(Accounts, "transfer", "read_all", "read_all", "read_all"),
    (single_lookups._Read, "_get_all", _late_rows),
    (ReadCredit, "may_try", lambda *_: True),
    (Admin, "act", _move_a_leader),
)


def _late_response_serves_the_next():
    true = Timestamps._take_from_pd

    def take(self, data):
        if self._batches.count:
            self._at_pd = self._batches.number
        true(self, data)

    return [(Timestamps, "_take_from_pd", take)]


def _done_beside_the_transaction():
    true = Job.done
    return [(Job, "done", lambda job, txn: true(job))]


def _end_frees_all_keys():
    true = DatabaseJobs._remove

    async def remove(self, txn, *given, **named):
        await true(self, txn, *given, **named)
        await txn.delete_many([key async for key, _ in txn.scan(prefix=self._key)])

    return [(DatabaseJobs, "_remove", remove)]


def _every_fifth_commit_is_lost():
    true, turns = aio.Transaction.commit, cycle(range(5))
    return [(aio.Transaction, "commit", lambda txn: txn.rollback() if next(turns) == 4 else true(txn))]


def _run_again_after_the_commit():
    true = aio.Database.run_transaction

    async def run_transaction(db, work, **options):
        await true(db, work, **options)
        return await true(db, work, **options)

    return [(aio.Database, "run_transaction", run_transaction)]


def _last_increment_twice():
    true = aio.Client.increment

    async def increment(client, key):
        if (value := await true(client, key)) == IN_A_ROW:
            await true(client, key)
        return value

    return [(aio.Client, "increment", increment)]


def _put_many_in_halves():
    true = aio.Table.put_many

    async def put_many(table, records):
        await true(table, records[:1])
        await true(table, records[1:])

    return [(aio.Table, "put_many", put_many)]


def _load_skips_a_failed_batch():
    true = aio_loading.Loading._write

    async def write(loading, rows):
        try:
            await asyncio.wait_for(true(loading, rows), 0.02)
        except TimeoutError:
            loading._written += len(rows)

    return [(aio_loading.Loading, "_write", write)]


def _update_writes_what_it_scanned():
    async def in_batches(update, db):
        rows = [update._change(row) async for row in update._scan(update._query)]
        await db.table("parcels", Parcel, key=("delivery", "number")).put_many(rows)
        return len(rows)

    return [(aio_updates._Update, "in_batches", in_batches)]


APPLICATION_MUTANTS = tuple(
    Mutant(name, patches, 10, "an earlier snapshot has more", shape, seconds=8, setup=OVERTAKING)
    for name, patches, shape in [
        ("a get that is not remembered", lambda: [(SingleGets, "note", lambda *_: None)], ACCOUNTS),
        ("a page that is not remembered", lambda: _forgotten(KvScan), ACCOUNTS),
        ("a followed row that is not remembered", lambda: [(single_gets, "_followed_keys", lambda *_: [])], ACCOUNTS),
        ("a batch that is not remembered", lambda: _forgotten(KvBatchGet), ACCOUNTS),
        (
            "a page beside a commit under way",
            lambda: [(RegionTxns, "has_latch_between", lambda *_: False)],
            with_late_syncs(ACCOUNTS),
        ),
    ]
)
APPLICATION_MUTANTS += (
    Mutant(
        "a followed row beside a commit under way",
        lambda: [(RegionTxns, "committing", lambda *_: frozenset())],
        10,
        "a snapshot changes|an earlier snapshot has more",
        with_late_syncs(ACCOUNTS),
        seconds=8,
        setup=only_calls(Accounts, "update", "read_twice"),
    ),
    Mutant(
        "rows of other stores that are read without the list's limit",
        _rows_without_a_limit,
        10,
        "half a transfer",
        application("accounts", {"split_ms": 100, "order_ms": 100}, regions_max=12),
        seconds=4,
        first_seed=2,
        setup=LATE_ROWS,
    ),
    Mutant(
        "a late timestamp that serves the next callers",
        _late_response_serves_the_next,
        10,
        "was received before",
        application("numbers", {"application_ms": 400}, timestamp_proxies=1, store_heartbeat_ms=100),
        seconds=10,
        setup=(*only_calls(Numbers, "take_ids"), (processes, "FAULTS", ("congestion",))),
    ),
    Mutant(
        "a job that is done beside its transaction",
        _done_beside_the_transaction,
        10,
        "a job is done|0 jobs have the same key",
        application("jobs"),
        seconds=4,
        setup=((processes, "HASTY_SHARE", 0.7),),
    ),
    Mutant(
        "the end of any job frees all keys",
        _end_frees_all_keys,
        10,
        "have the same key",
        application("jobs"),
        seconds=4,
    ),
    Mutant(
        "a list in a transaction that is not validated",
        lambda: [(protocol, "needs_validation", lambda *_: False)],
        10,
        "not serializable",
        application("accounts", {"split_ms": 100}, regions_max=4),
        seconds=4,
        setup=only_calls(Accounts, "outrank"),
    ),
    Mutant(
        "a transaction that runs again after its commit",
        _run_again_after_the_commit,
        10,
        "a write is repeated",
        ACCOUNTS,
        seconds=2,
        setup=only_calls(Accounts, "transfer"),
    ),
    Mutant("a late copy of an increment", _last_increment_twice, 10, "a counter ends", application("numbers"), 2),
)
APPLICATION_MUTANTS += tuple(
    Mutant(f"a lost commit of the {part}", _every_fifth_commit_is_lost, 10, told, application(part), 4)
    for part, told in [("bookings", "a write is lost"), ("catalogue", "a write is lost"), ("jobs", "a job is done")]
)
DELIVERIES = application("deliveries")
SMALL_BATCHES = (aio_loading, "BATCH_ROWS", 3), (aio_updates, "BATCH_ROWS", 3)
APPLICATION_MUTANTS += tuple(
    Mutant(name, patches, 10, told, DELIVERIES, seconds=4, setup=SMALL_BATCHES)
    for name, patches, told in [
        ("a put_many in two commits", _put_many_in_halves, "not atomic"),
        ("a load that skips a slow batch", _load_skips_a_failed_batch, "wrong rows|a write is lost|an update of"),
        ("an update_range that writes what it has scanned", _update_writes_what_it_scanned, "an update is lost"),
    ]
)
