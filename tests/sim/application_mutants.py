"""Known bugs that the application on flaredb.aio finds, inserted as mutant.py does it."""

from flaredb.client.core.txn import protocol
from flaredb.recipes.aio import Job
from flaredb.rpc.timestamps import Timestamps
from flaredb.sim.application import processes
from flaredb.sim.application.accounts import Accounts
from flaredb.sim.application.numbers import Numbers
from flaredb.store.txn import single_gets
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.store.txn.single_gets import SingleGets
from flaredb.txn.commands import KvBatchGet, KvScan

from .mutant import Mutant
from .shapes import application, only_calls, with_late_syncs

ACCOUNTS = application("accounts")
OVERTAKING = only_calls(Accounts, "update", "read_after_snapshot")


def _forgotten(kind):
    true = SingleGets.note_read

    def note_read(self, read, *more):
        return true(SingleGets(self._pd_time) if isinstance(read, kind) else self, read, *more)

    return [(SingleGets, "note_read", note_read)]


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
        "a job is done",
        application("jobs"),
        seconds=4,
        setup=((processes, "HASTY_SHARE", 0.7),),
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
)
