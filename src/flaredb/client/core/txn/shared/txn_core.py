"""What a client knows of its cluster for transactions: the region cache in plain keys, and timestamps."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from flaredb.client.core.backoff import RULES
from flaredb.client.core.errors import RequestRefusedError, TimeoutError
from flaredb.client.core.history import History
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskTimestamp, AskTxnPd, AskTxnStore, KeepVersions, Plan
from flaredb.client.core.txn.shared.contention import ContentionReports
from flaredb.client.core.txn.shared.local_latches import LocalLatches
from flaredb.client.core.txn.state.running_commits import RunningCommits
from flaredb.client.core.txn.state.transaction import Barrier, Phase, ReadLease, TxnState
from flaredb.model.cluster import RegionRoute
from flaredb.model.errors import TIMEOUT_CLAUSE
from flaredb.model.features import Features
from flaredb.model.keys import plain_key_from
from flaredb.model.outcomes import Cause, Rejected
from flaredb.model.timestamps import NO_OFFSET, Offset

FINISHED_MAX = 2_048
"""Most transactions whose outcome the client remembers."""

STABLE_KEYS_MAX = 1_024
LONG_QUEUES_MAX = 1_024

ADMITTING_MS = 10_000
"""For so long after a sign of overload, new work needs admission."""


class TxnCore(Core):
    """What a client knows of its cluster for transactions. It has its own region cache.

    PD knows the keys of transactions by their memcomparable encoding. The cache has them in plain form, so region
    bounds are decoded when they are learned.
    """

    ask_store = AskTxnStore
    ask_pd = AskTxnPd
    default_call_ms_max = 30_000  # run_transaction
    small_range_keys = 256
    """A range with more keys is deleted as a whole. That leaves its stores a tombstone to keep in memory."""
    has_read_cache = True
    has_conditional_writes = True
    """False: all commits take the general way, as on TiKV. The simulator tries both."""
    reads_ahead = True
    """False: a scan makes one request at a time. The simulator tries both."""

    def __init__(self, core: Core) -> None:
        """``core`` is the same client's core for raw calls."""
        super().__init__(core.options, core.now_ms, core.rng, lambda store_id: core.on_drop_store(store_id))
        self._finished: dict[int, int] = {}
        self.unadmitted: set[int] = set()
        """The start_ts of commits whose first prewrite may wait at a store. They have no locks to keep alive."""
        self.kept: dict[str, TxnState] = {}
        """Transactions with heartbeats, by id: see locking/keepalive.py."""

        self.read_leases: dict[bytes, ReadLease] = {}
        """By key: see reads/read_leases.py."""
        self.stable_keys: dict[bytes, bytes] = {}
        """See note_stable."""

        self.next_probe_ms = 0
        """When a single call may ask again for the ``features``."""
        self.features = Features()
        """What all stores can do. They are asked again whenever a call lacks a feature."""
        self.features_until_ms = 0
        """Until when has_feature takes a missing feature for missing."""
        self.ranges_refused_until_ms = 0
        """A store has refused a range lock, although the ``features`` allowed it: when to try again."""
        self.checks_refused_until_ms = 0
        """The same after a store has not understood a check of reads."""
        self.lists_refused_until_ms = 0
        """The same after a store has not understood a list."""
        self.inserts_refused_until_ms = 0
        """The same after a store has refused the inserts of a conditional write."""

        self.stores_limit_pages = False
        """A response was packed, so the stores are new enough to limit a page in bytes."""

        self.single_read_credit = [0, 0]
        """Of short and of long reads: see reads/single_reads.py."""
        self.long_batches_fit = False
        """True if the rows of the last long get_many were few enough bytes for a read without a timestamp."""

        self.admits_until_ms = 0
        """Until when new work needs a ticket (admission/permits.py); 0: it needs none."""
        self.has_queued_calls = False
        self.store_delay_ms: Callable[[], int] = lambda: 0
        """Returns how far the slowest store says it is behind."""
        self.long_queues: dict[bytes, int] = {}
        """Keys whose locks have had a long queue, and until when they count as overloaded."""
        self.settling = 0
        """How many failed commits are being cleaned up."""
        self.locking: dict[tuple[TxnState, Phase], int] = {}
        """How many plans wait for a pessimistic lock, by their transaction and the phase in which they began."""

        self.latches: LocalLatches | None = None
        """Set by a driver that runs all plans on one thread. Clients in memory have none."""
        self.contention: ContentionReports | None = None
        """Set by a driver that has connections."""

        self.driver: Callable[[], object] = lambda: core.on_drop_store
        """Identifies the driver that runs this plan, by its callback. A fallback or a fork has another."""

        self.is_client_closing: Callable[[], bool] = lambda: core.is_closing
        self.is_keeping = False
        self.last_beat = 0, 0
        """How long the last heartbeat of a lock took, and when it ended."""
        self.barrier = Barrier()
        self.commits = 0
        """Commits under way on this driver."""
        self.running = RunningCommits(core)
        self.offset: Callable[[], Offset] = lambda: NO_OFFSET
        """Returns how far timestamps are ahead of the clock, as PD said with the last one."""
        self.forked_ts: Callable[[], int] = lambda: 0
        """Returns when PD last found that the history has forked (ADR 90), or 0, likewise."""
        self.is_restored: Callable[[], bool] = lambda: False
        """Returns whether a backup was ever restored into the cluster, likewise."""
        self.unguarded_ms: Callable[[], int] = lambda: 0
        """Returns for how long a transaction should do without a GC barrier, because PD is crowded; likewise."""

    def learn(self, found: list[RegionRoute]) -> None:
        """Put regions into the cache. Leave out those that hold no key of a transaction."""
        super().learn([plain for route in found if (plain := _in_plain_keys(route)) is not None])

    def start_admitting(self) -> None:
        """Note a sign of overload. A client in memory ignores it."""
        if self.contention is not None:
            self.admits_until_ms = self.now_ms() + ADMITTING_MS

    def note_long_queue(self, key: bytes) -> None:
        """Note that a key's lock is overloaded."""
        if len(self.long_queues) >= LONG_QUEUES_MAX:
            self.long_queues.clear()
        self.long_queues[key] = self.now_ms() + ADMITTING_MS
        self.start_admitting()

    def note_stable(self, key: bytes, last: bytes) -> None:
        """Say that a key rarely changes, and is read whenever the keys up to ``last`` are. Safe in any thread.

        If these span regions, frequent reads of the key take leases.
        """
        if len(self.stable_keys) >= STABLE_KEYS_MAX:
            self.stable_keys.clear()
        self.stable_keys[key] = last

    def regions_at_once(self) -> int:
        """How many regions a count or a scan asks together. Their requests are smaller than those of a batch."""
        return 2 * self.options.batches_at_once

    def outcome_of(self, start_ts: int) -> int | None:
        """The commit timestamp of a finished transaction, 0 if it was rolled back; None if it is not known."""
        return self._finished.get(start_ts)

    def note_outcome(self, start_ts: int, commit_ts: int) -> None:
        """Remember that a transaction has committed, or with 0 that it was rolled back."""
        if len(self._finished) >= FINISHED_MAX:
            del self._finished[next(iter(self._finished))]
        self._finished[start_ts] = commit_ts

    def count_conflict(self, txn: TxnState, error: Exception) -> None:
        """Have an attempt's error counted, if it is a conflict that no store has seen."""
        if self.contention is not None:
            self.contention.note_failure(txn, error)

    def count_wait(self, key: bytes, since_ms: int) -> None:
        """Have a wait within this client counted, which ends now."""
        if self.contention is not None:
            self.contention.note_wait(key, since_ms)

    def forget_outcome(self, start_ts: int) -> None:
        """Let the next question about a transaction go to its primary."""
        self._finished.pop(start_ts, None)

    def timestamp(self, deadline_ms: int) -> Plan[int]:
        """Get a new timestamp from PD. Errors: TimeoutError, ConnectionError."""
        return self.ask_pd_for(AskTimestamp(deadline_ms), deadline_ms)

    def ask_pd_for(self, step: AskTimestamp | KeepVersions, deadline_ms: int) -> Plan[int]:
        """Ask PD, and again while it cannot be reached. Errors: TimeoutError, ConnectionError."""
        history: History | None = None
        began_ms = self.now_ms()
        while True:
            outcome = yield step
            if type(outcome) is int:
                self._has_met_pd = True
                return outcome
            if type(outcome) is Rejected:
                raise RequestRefusedError(outcome.message)
            now_ms = self.now_ms()
            history = history or History(began_ms)
            cause: Cause = outcome.cause
            tries_before = history.note(cause, outcome.reason, now_ms)
            if now_ms >= deadline_ms and history.had_ms(deadline_ms) is not None:  # PD may only be slow
                error = TimeoutError(f"the deadline passed: {outcome.reason}{TIMEOUT_CLAUSE}", history=str(history))
                raise self._at_deadline(error, history, deadline_ms)
            yield from self.pause(RULES[cause], cause, tries_before, history, deadline_ms, None, 0)


def _in_plain_keys(route: RegionRoute) -> RegionRoute | None:
    region = route.region
    start, end = plain_key_from(region.start_key), plain_key_from(region.end_key)
    if region.end_key and start >= end:
        return None
    return RegionRoute(replace(region, start_key=start, end_key=end), route.leader)
