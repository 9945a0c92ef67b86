"""The transactions of one region that wait here: for a decision, for a latch, for a lock, or to be applied.

All of it can be lost with the leadership: locks are in the log, and clients repeat their requests.
"""

from __future__ import annotations

from collections import deque
from typing import Any

from flaredb.model.commands import DELETE, TXN_LOCK, Request, TxnDelete
from flaredb.model.keys import encode_memcomparable
from flaredb.model.region import ranges_overlap
from flaredb.store.txn.latches import Latches, Pending, Walk
from flaredb.store.txn.wait_graph import Wait
from flaredb.txn.commands import (
    MAX_TS,
    ConditionalWrite,
    KvBatchGet,
    KvGet,
    KvScan,
    LockRange,
    PessimisticLock,
    PessimisticRollback,
    RangeMode,
)
from flaredb.txn.span_changes import ends_locks
from flaredb.txn.terms import Terms
from flaredb.txn.witnesses import Witnesses

_ANY_RANGE = b"range"
"""In place of an encoded key: those who wait for a range lock look again whenever one ends."""

RETURN_MS = 500
"""A command whose wait for a range lock has ended keeps its place so long: its client looks at the holder meanwhile."""


def _turn(pending: Pending) -> tuple[bool, int]:
    """The order of a lock's waiters: conditional writes, because they leave no lock, then the oldest transaction."""
    return type(pending.command) is not ConditionalWrite, pending.command.start_ts


class RegionTxns:
    """The commands of transactions in one region, from their arrival until their writes are applied.

    Invariants: a command that is not proposed is in ``waiting``, and either in ``ready``, or behind others in the
    latches, or in ``lock_waits``, or waits for a timestamp of PD. A proposed one keeps its latches until ``settle``.
    """

    __slots__ = (
        "_barred_reads",
        "_barriers",
        "_clockless",
        "_latches",
        "_locked_reads",
        "_referred",
        "_returning",
        "_searches",
        "_term",
        "deletions",
        "done",
        "ended_waits",
        "in_log",
        "is_deleting",
        "is_hurried",
        "lock_waits",
        "ready",
        "released_reads",
        "waiting",
        "walks",
    )

    def __init__(self) -> None:
        self._latches = Latches()
        self.ready: deque[Pending] = deque()
        """Commands that have their latches and can be decided."""
        self.is_hurried = False
        """Commits that only clean up must not wait any longer (writes/batching.py)."""
        self.waiting: dict[Pending, None] = {}
        """All commands that are not proposed, in the order of their arrival."""
        self.in_log = 0
        """Number of commands that are proposed and not settled."""
        self.deletions: list[Request] = []
        """Deletions of ranges. Each runs alone, because its keys have no latches: while one waits or is in the log,
        nothing is decided."""
        self.is_deleting = False
        self._referred: list[tuple[TxnDelete, int]] = []
        """Deletions that are with the referee, and until when each may come back."""
        self._searches: list[Witnesses] = []
        """Of deletions that are with the referee. Each has seen every write since it left."""
        self.done: list[Pending] = []
        """Proposed commands whose entry is applied, or never will be. They keep their latches until ``settle``."""
        self.walks: list[Walk] = []
        self.lock_waits: dict[bytes, list[Pending]] = {}
        """Commands that wait for a lock to go, by its encoded key. They hold no latch."""
        self._returning: list[tuple[Pending, int]] = []
        """Commands that have waited for a range lock in vain, and until when each is expected back."""
        self._term = 0
        self._clockless: list[Pending] = []
        """Commands that wait for a timestamp of PD. They have their latches."""
        self.ended_waits: list[Wait] = []
        """Waits for locks that have ended, and are not yet reported to the deadlock detector."""
        self._barriers: dict[bytes, int] = {}
        """Keys whose new version is being written, and the timestamp from which reads must see it."""
        self._barred_reads: list[Request] = []
        self._locked_reads: dict[bytes, list[tuple[Request, int]]] = {}
        """Reads that wait for a lock to go, and until when, by its encoded key."""
        self.released_reads: list[Request] = []
        """Reads that waited for one of these keys, and can try again."""

    def is_idle(self) -> bool:
        """True if nothing waits, and nothing is latched."""
        return not (self._searches or self._referred or self._returning or self._locked_reads) and not (
            self.waiting or self.walks or self.deletions or self.in_log or self._barred_reads or self.released_reads
        )

    def has_work(self) -> bool:
        """True if there is something to decide."""
        if self.in_log and (self.deletions or self.is_deleting):
            return False  # a deletion runs alone
        if self.ready or self.deletions:
            return True
        return bool(self.walks) and any(not walk.is_under_way for walk in self.walks)

    # ------------------------------------------------ commands

    def add(self, pending: Pending) -> None:
        """Take a command whose request was checked. It is ready once it has its latches."""
        self.waiting[pending] = None
        self._latch(pending)

    def _latch(self, pending: Pending) -> None:
        if self._latches.acquire(pending):
            self.ready.append(pending)

    def _unlatch(self, pending: Pending) -> None:
        for freed in self._latches.release(pending):
            if freed in self.waiting:  # else it was proposed in the same entry (hot_keys.py)
                self.ready.append(freed)

    def drop(self, pending: Pending) -> None:
        """Forget a command that was not proposed."""
        del self.waiting[pending]
        if pending.awaited_lock:
            self._leave_lock_wait(pending)
            return
        if not pending.blocked_at:
            for queue in (self.ready, self._clockless):
                if pending in queue:
                    queue.remove(pending)
        self._unlatch(pending)
        if pending.walk is not None:
            pending.walk.is_under_way = False

    def drop_request(self, pending: Pending) -> bool:
        """Like drop, and end the walk that the command is a part of. False if the request has its answer already."""
        self.drop(pending)
        if pending.walk is not None:
            if pending.walk not in self.walks:
                return False  # it was refused meanwhile, because it took too long
            self.walks.remove(pending.walk)
        return True

    def hurry(self) -> bool:
        """End the wait of the commits that only clean up. False if there are none."""
        self.is_hurried = bool(self.ready) and self.ready[0].only_cleans_up
        return self.is_hurried

    def end_hurry(self) -> None:
        """Note that the commands which are ready are being decided."""
        self.is_hurried = False

    def lead(self, term: int) -> None:
        """Note the term in which commands are decided."""
        if term != self._term:
            self._term = term
            self._searches, self._referred = [], []

    def await_timestamp(self, pending: Pending) -> None:
        """Let a ready command wait until PD has given a timestamp."""
        self._clockless.append(pending)

    def resume(self) -> None:
        """Let the commands that wait for a timestamp look again."""
        self.ready += self._clockless
        self._clockless = []

    def is_latched(self, key: bytes) -> bool:
        """True if a command on the key is under way."""
        return self._latches.first(key) is not None

    def queue_at(self, key: bytes) -> list[Pending]:
        """The command that has the key's latch, then those that wait for it."""
        return self._latches.queue(key)

    def is_committing(self, terms: Terms) -> bool:
        """True if a commit has chosen its timestamp for a key that these conditions read, and is not applied yet."""
        holders = [self._latches.first(each.key) for each in terms.values]
        for scan in terms.ranges:
            holders += self._latches.firsts_between(scan.low, scan.high)
        return any(holder is not None and holder.reads_wait_from for holder in holders)

    def take_waiting(self) -> list[Request]:
        """Remove everything that is not proposed, and return the requests."""
        requests = [pending.request for pending in self.waiting if pending.walk is None]
        for pending in list(self.waiting):
            self.drop(pending)
        requests += [walk.request for walk in self.walks]
        requests += self.deletions + self._barred_reads + self.released_reads
        requests += [request for reads in self._locked_reads.values() for request, _ in reads]
        self._locked_reads.clear()
        self.walks, self.deletions, self._barred_reads, self.released_reads = [], [], [], []
        return requests

    def proposed(self, pending: Pending) -> None:
        """Note that the command's operations are in the log. It keeps its latches."""
        del self.waiting[pending]
        self.in_log += 1
        for search in self._searches:
            search.note(pending.operations)
        if pending.reads_wait_from:
            self._barriers.update(dict.fromkeys(pending.keys, pending.reads_wait_from))

    def settle(self) -> None:
        """Release the latches of all that is done. Pre: what was applied is written to the engine."""
        done, self.done = self.done, []
        self.in_log -= len(done)
        self.is_deleting = self.is_deleting and self.in_log > 0
        for pending in done:
            if pending.reads_wait_from:
                for key in pending.keys:
                    del self._barriers[key]
            if self.lock_waits or self._locked_reads:
                self._wake(pending)
            self._unlatch(pending)
            if pending.walk is not None:
                pending.walk.is_under_way = False
        self.released_reads += self._barred_reads
        self._barred_reads = []

    # ------------------------------------------------ deletions that need the referee

    def note_referred(self, deletion: TxnDelete, until_ms: int) -> None:
        """Expect the deletion back from the referee."""
        self._referred.append((deletion, until_ms))

    def take_back(self, deletion: TxnDelete) -> bool:
        """False if a retry may have deleted the range meanwhile, here or under another leader."""
        count = len(self._referred)
        self._referred = [each for each in self._referred if each[0] is not deletion]
        return len(self._referred) < count

    def overtake(self, deletion: TxnDelete) -> None:
        """End the other attempts to delete this range: they would delete what the client writes next."""
        bounds = deletion.start, deletion.end
        self._referred = [each for each in self._referred if (each[0].start, each[0].end) != bounds]
        self._searches = [search for search in self._searches if (search.start, search.end) != bounds]

    def begin_search(self, search: Witnesses) -> None:
        """Show ``search`` all writes from now on."""
        self._searches.append(search)

    def end_search(self, search: Witnesses | None) -> bool:
        """Stop that. True if it has missed none."""
        if search is None or search not in self._searches:
            return False
        self._searches.remove(search)
        return True

    def expire_searches(self, now_ms: int) -> None:
        """Forget the searches whose deletion has not come back, and the waiters that have not."""
        self._returning = [each for each in self._returning if each[1] > now_ms]
        self._searches = [search for search in self._searches if search.until_ms > now_ms]
        self._referred = [each for each in self._referred if each[1] > now_ms]

    # ------------------------------------------------ waits for locks

    def await_lock(self, pending: Pending, key: bytes | None) -> None:
        """Let a command that has its latches wait without them until the lock on ``key``, or a range, is gone."""
        self._unlatch(pending)
        pending.has_met_range_lock = key is None
        pending.awaited_lock = _ANY_RANGE if key is None else encode_memcomparable(key)
        self.lock_waits.setdefault(pending.awaited_lock, []).append(pending)

    def waiting_at(self, encoded: bytes) -> list[Pending]:
        """The commands that may be waiting at a key: for its own lock, or for that of a range."""
        return [*self.lock_waits.get(encoded, ()), *self.lock_waits.get(_ANY_RANGE, ())]

    def expect_return(self, pending: Pending, now_ms: int) -> None:
        """Keep new shared locks behind a writer whose wait is over, or a stream of them would starve it."""
        if pending.has_met_range_lock and getattr(pending.command, "mode", None) != RangeMode.SHARED:
            self._returning.append((pending, now_ms + RETURN_MS))

    def has_older_waiter(self, command: LockRange) -> bool:
        """True if an older transaction waits for a range lock, and wants keys of this range."""
        start, end = command.start_key, command.end_key
        return any(
            ranges_overlap(*bounds, start, end)
            for pending in self.lock_waits.get(_ANY_RANGE, []) + [each for each, _ in self._returning]
            if pending.command.start_ts < command.start_ts
            for bounds in ([pending.range] if pending.range else ((key, key + b"\x00") for key in pending.keys))
        )

    def give_up_locks(self, command: PessimisticRollback) -> list[Request]:
        """Remove and return the requests by which a transaction waits for locks that it no longer wants.

        Some may have been woken already, by the end of the transaction that they waited for: they queue behind
        ``command`` for their keys.
        """
        keys = set(command.keys)
        given_up = [
            pending
            for pending in self.waiting
            if pending.awaited_until_ms
            and isinstance(pending.command, PessimisticLock)
            and pending.command.start_ts == command.start_ts
            and pending.command.for_update_ts <= command.for_update_ts
            and (command.for_update_ts == MAX_TS if pending.range else not keys.isdisjoint(pending.keys))
        ]
        for pending in given_up:
            self.drop(pending)
        return [pending.request for pending in given_up]

    def _leave_lock_wait(self, pending: Pending) -> None:
        waits = self.lock_waits[pending.awaited_lock]
        waits.remove(pending)
        if not waits:
            del self.lock_waits[pending.awaited_lock]
        self._end_wait(pending)

    def _end_wait(self, pending: Pending) -> None:
        pending.awaited_lock = b""
        if pending.wait is not None:
            self.ended_waits.append(pending.wait)
            pending.wait = None

    def _wake(self, done: Pending) -> None:
        """Let those try again whose lock ``done`` has removed, before the commands that have only just come.

        Pre: ``done`` still has its latches.
        """
        woken: list[Pending] = []
        for operation in done.operations:
            if operation[0] == DELETE and operation[1] == TXN_LOCK:
                woken += self.lock_waits.pop(operation[2], ())
                self.released_reads += [request for request, _ in self._locked_reads.pop(operation[2], ())]
            elif ends_locks(operation):
                woken += self.lock_waits.pop(_ANY_RANGE, ())
        if not woken:
            return
        behind = {pending for key in done.keys for pending in self._latches.queue(key)[1:]}
        newcomers = [pending for pending in self.waiting if pending in behind] if behind else []
        for pending in newcomers:
            self._unlatch(pending)
        for pending in sorted(woken, key=_turn):
            self._end_wait(pending)
            self._latch(pending)
        for pending in newcomers:
            self._latch(pending)

    # ------------------------------------------------ reads

    @property
    def has_waiting_reads(self) -> bool:
        """True if a read waits for a lock."""
        return bool(self._locked_reads)

    def await_unlock(self, request: Request, encoded_key: bytes, until_ms: int) -> None:
        """Keep a read until the lock on the key is gone, or until that time."""
        self._locked_reads.setdefault(encoded_key, []).append((request, until_ms))

    def release_patient_reads(self, now_ms: int) -> None:
        """Let the reads try again that have waited for a lock for long enough."""
        locked, self._locked_reads = self._locked_reads, {}
        for encoded_key, reads in locked.items():
            for request, until_ms in reads:
                if until_ms <= now_ms:
                    self.released_reads.append(request)
                else:
                    self.await_unlock(request, encoded_key, until_ms)

    def bars(self, request: Request) -> bool:
        """True if the read must wait for a version that is being written. It is kept until it can try again."""
        if not self._barriers or not self._is_barred(request.command.command):  # type: ignore[union-attr]
            return False
        self._barred_reads.append(request)
        return True

    def _is_barred(self, read: Any) -> bool:
        barriers = self._barriers
        if isinstance(read, KvGet):
            return barriers.get(read.key, read.version + 1) <= read.version
        if isinstance(read, KvBatchGet):
            return any(barriers.get(key, read.version + 1) <= read.version for key in read.keys)
        version = read.version if isinstance(read, KvScan) else read.max_version
        start, end = read.start_key, read.end_key
        return any(ts <= version and start <= key and (not end or key < end) for key, ts in barriers.items())

    def take_late_reads(self, now_ms: int) -> list[Request]:
        """Remove and return the reads whose deadline has passed."""
        late = [request for request in self._barred_reads if request.deadline_ms <= now_ms]
        if late:
            self._barred_reads = [request for request in self._barred_reads if request.deadline_ms > now_ms]
        return late
