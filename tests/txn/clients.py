"""Clients of transactions that crash, repeat old messages and finish each other's work, and what they must have seen.

The clients know the protocol and nothing of the rows. The check at the end is a naive model: committed transactions,
replayed in the order of their commit timestamps.
"""

from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from random import Random
from typing import Any

from flaredb.txn.answers import Abort, CommitTsExpired, Locked, LockInfo, LockNotFound, WriteConflict
from flaredb.txn.commands import (
    MAX_TS,
    BatchRollback,
    CheckSecondaryLocks,
    CheckTxnStatus,
    CollectGarbage,
    Commit,
    KvScan,
    Mutation,
    Op,
    PessimisticAction,
    PessimisticLock,
    PessimisticRollback,
    Prewrite,
    ResolveLock,
    ScanLock,
    WriteCommand,
)
from flaredb.txn.ranges import next_slice
from tests.txn.harness import Rows

KEYS = [b"a", b"b", b"key-of-more-than-eight-bytes", b"c"]
TTL_MS = 40
Value = bytes | None


@dataclass
class Txn:
    """What its own client knows of a transaction."""

    start_ts: int
    mode: str
    """2pc, async, 1pc or pessimistic."""
    writes: dict[bytes, Value | Op]
    read_ts: dict[bytes, int] = field(default_factory=dict)
    """Key -> timestamp since which no other transaction may have written it before this one commits."""

    @property
    def primary(self) -> bytes:
        return next(iter(self.writes))


class World:
    """One region with its clients. Everything random comes from the seed."""

    def __init__(self, seed: int, rows: Rows | None = None) -> None:
        self.random = Random(seed)
        self.rows = rows or Rows()
        self.txns: dict[int, Txn] = {}
        self.outcomes: dict[int, int] = {}
        """start_ts -> commit_ts; 0: rolled back. Nobody may ever learn anything else."""
        self.reads: list[tuple[int, bytes, Value]] = []
        self._now_ms, self._last_ts = 1000, 0
        self._sent: list[WriteCommand] = []

    # --- the network and PD ---

    def ts(self) -> int:
        """A timestamp of PD. Often the very next number, sometimes some milliseconds later."""
        if self.random.random() < 0.3:
            self._now_ms += self.random.randrange(20)
        self._last_ts = max(self._last_ts + 1, self._now_ms << 18)
        return self._last_ts

    def send(self, command: WriteCommand) -> Any:
        """Run a command, perhaps twice, and perhaps an old one before it."""
        if self._sent and self.random.random() < 0.2:
            self.rows.run(deepcopy(self.random.choice(self._sent)))
        self._sent.append(deepcopy(command))
        if self.random.random() < 0.1:
            self.rows.run(deepcopy(command))
        return self.rows.run(command)

    def learn(self, start_ts: int, commit_ts: int) -> None:
        """Note an outcome that a client was told."""
        assert self.outcomes.setdefault(start_ts, commit_ts) == commit_ts, "two answers contradict each other"

    # --- transactions: each yields where others may run ---

    def transaction(self) -> Iterator[None]:
        """Begin, read, write and perhaps commit a transaction."""
        keys = self.random.sample(KEYS, self.random.randint(1, 3))
        start_ts = self.ts()
        writes = {key: self._new_value(start_ts) for key in keys}
        txn = Txn(start_ts, self.random.choice(["2pc", "async", "1pc", "pessimistic"]), writes)
        txn.read_ts = dict.fromkeys(keys, start_ts)
        self.txns[start_ts] = txn
        yield from self.read(start_ts)
        if txn.mode == "pessimistic":
            for key in keys:
                yield
                if not (yield from self._lock(txn, key)):
                    self.send(PessimisticRollback(start_ts, MAX_TS, keys))
                    self.learn(start_ts, 0)
                    return
        yield
        yield from self._commit(txn)

    def _new_value(self, start_ts: int) -> Value | Op:
        if self.random.random() < 0.2:
            return self.random.choice([None, Op.LOCK])
        return b"%d" % start_ts + b"." * self.random.choice([0, 300])

    def _lock(self, txn: Txn, key: bytes) -> Iterator[None]:
        for _ in range(5):
            for_update_ts = self.ts()
            command = PessimisticLock(
                [Mutation(Op.PESSIMISTIC_LOCK, key)],
                txn.primary,
                txn.start_ts,
                TTL_MS,
                for_update_ts,
                return_values=True,
            )
            answer = self.send(command)
            if not answer.errors:
                txn.read_ts[key] = for_update_ts
                return True
            [error] = answer.errors
            if isinstance(error, Abort):
                return False
            if isinstance(error, Locked):
                yield from self._resolve(error.lock, for_update_ts)
            yield
        return False

    def _commit(self, txn: Txn) -> Iterator[None]:
        keys = list(txn.writes)
        requests = [keys] if txn.mode == "1pc" else [[key] for key in self.random.sample(keys, len(keys))]
        min_commit_ts = 0
        is_async = txn.mode == "async"
        for some in requests:
            answer = yield from self._prewrite(txn, some)
            if answer is None:
                self.send(BatchRollback(keys, txn.start_ts))
                self.learn(txn.start_ts, 0)
                return
            if answer.one_pc_commit_ts:
                self.learn(txn.start_ts, answer.one_pc_commit_ts)
                return
            is_async = is_async and answer.min_commit_ts > 0
            min_commit_ts = max(min_commit_ts, answer.min_commit_ts)
            yield
            if self.random.random() < 0.1:
                return  # the client crashes
        if is_async:
            self.learn(txn.start_ts, min_commit_ts)
        while not is_async:
            min_commit_ts = self.ts()
            yield
            error = self.send(Commit([txn.primary], txn.start_ts, min_commit_ts)).error
            if error is None:
                self.learn(txn.start_ts, min_commit_ts)
                break
            if isinstance(error, LockNotFound):
                self.learn(txn.start_ts, 0)
                return
            assert isinstance(error, CommitTsExpired)
        for key in keys:
            yield
            if self.random.random() < 0.3:
                return
            self.send(Commit([key], txn.start_ts, min_commit_ts))

    def _prewrite(self, txn: Txn, keys: list[bytes]) -> Iterator[None]:
        for _ in range(5):
            answer = self.send(self._prewrite_command(txn, keys))
            if not answer.errors:
                return answer
            for error in answer.errors:
                if not isinstance(error, Locked):
                    assert isinstance(error, WriteConflict | Abort), error
                    return None
                yield from self._resolve(error.lock, 0)
            yield
        return None

    def _prewrite_command(self, txn: Txn, keys: list[bytes]) -> Prewrite:
        found = []
        for key in keys:
            value = txn.writes[key]
            if isinstance(value, Op):
                found.append(Mutation(value, key))
            else:
                found.append(Mutation(Op.DELETE, key) if value is None else Mutation(Op.PUT, key, value))
        command = Prewrite(found, txn.primary, txn.start_ts, TTL_MS, len(txn.writes))
        command.min_commit_ts = self.random.choice([0, txn.start_ts + 1])
        if txn.mode == "async":
            command.use_async_commit = True
            command.secondaries = [key for key in txn.writes if key != txn.primary]
            command.max_commit_ts = self.random.choice([0, txn.start_ts + (15 << 18)])
        command.try_one_pc = txn.mode == "1pc"
        if txn.mode == "pessimistic":
            command.for_update_ts = max(txn.read_ts.values())
            command.pessimistic_actions = [PessimisticAction.DO_PESSIMISTIC_CHECK] * len(keys)
        return command

    # --- other clients' locks ---

    def _resolve(self, lock: LockInfo, caller_start_ts: int) -> Iterator[None]:
        """Finish the owner of a lock if it is dead. Returns its commit_ts, 0 if rolled back, -1 if alive."""
        command = CheckTxnStatus(
            lock.primary,
            lock.start_ts,
            caller_start_ts,
            MAX_TS if caller_start_ts == MAX_TS else self.ts(),
            rollback_if_not_exist=True,
            resolving_pessimistic_lock=lock.op == Op.PESSIMISTIC_LOCK,
            verify_is_primary=True,
        )
        status = self.send(command)
        yield
        commit_ts = status.commit_version
        if status.lock_ttl:
            if not status.lock.use_async_commit or command.current_ts >> 18 <= (lock.start_ts >> 18) + TTL_MS:
                return -1
            commit_ts = yield from self._resolve_async(command, status.lock)
        if lock.op != Op.PESSIMISTIC_LOCK:
            self.learn(lock.start_ts, commit_ts)
        elif commit_ts == 0:
            self.send(PessimisticRollback(lock.start_ts, lock.for_update_ts, [lock.key]))
            return 0
        self.send(ResolveLock({lock.start_ts: commit_ts}, self.random.choice([[], [lock.key]]) or [lock.key], True))
        return commit_ts

    def _resolve_async(self, command: CheckTxnStatus, primary: LockInfo) -> Iterator[None]:
        commit_ts = primary.min_commit_ts
        for key in primary.secondaries:
            answer = self.send(CheckSecondaryLocks([key], primary.start_ts))
            yield
            if not answer.locks:
                commit_ts = answer.commit_ts
                break
            if not answer.locks[0].use_async_commit:
                command.force_sync_commit = True
                status = self.send(command)
                return status.commit_version
            commit_ts = max(commit_ts, answer.locks[0].min_commit_ts)
        self.send(ResolveLock({primary.start_ts: commit_ts}, [primary.key], True))
        return commit_ts

    # --- readers ---

    def read(self, ts: int) -> Iterator[None]:
        """Read all keys at a timestamp, singly or by a scan."""
        resolved: set[int] = set()
        committed: set[int] = set()
        waiting = list(KEYS)
        while waiting:
            if ts < self.rows.safe_point:
                return
            lists: dict[str, Any] = {"resolved_locks": frozenset(resolved), "committed_locks": frozenset(committed)}
            if self.random.random() < 0.5:
                pairs = dict(
                    self.rows.read(KvScan(b"", b"", 10, ts, reverse=self.random.random() < 0.5, **lists)).pairs
                )
                found = {key: pairs.get(key) for key in waiting}
            else:
                found = {waiting[0]: self.rows.value(waiting[0], ts, **lists)}
            for key, value in found.items():
                if value is None or isinstance(value, bytes):
                    self.reads.append((ts, key, value))
                    waiting.remove(key)
                    continue
                assert isinstance(value, Locked), value
                commit_ts = yield from self._resolve(value.lock, ts)
                if 0 < commit_ts <= ts:
                    committed.add(value.lock.start_ts)
                elif commit_ts >= 0:
                    resolved.add(value.lock.start_ts)
            yield

    # --- garbage collection ---

    def collect_garbage(self) -> Iterator[None]:
        """Finish old transactions, then remove old versions."""
        safe_point = self._last_ts - self.random.randrange(100 << 18)
        if safe_point <= self.rows.safe_point:
            return
        self.rows.safe_point = safe_point
        self.finish_locks(safe_point)
        yield
        start: bytes | None = b""
        while start is not None:
            part = next_slice(CollectGarbage(safe_point), self.rows, start, b"")
            if part.command is not None:
                self.send(part.command)
            start = part.next_start
            yield

    def finish_locks(self, max_version: int) -> None:
        """Resolve all locks of transactions that began up to ``max_version``."""
        while locks := self.rows.read(ScanLock(max_version, limit=2)).locks:
            for lock in locks:
                for _ in self._resolve(lock, MAX_TS):
                    pass

    # --- the run and its check ---

    def run(self, steps: int) -> None:
        """Let clients run in a random order, then check what they saw."""
        running: list[Iterator[None]] = []
        for _ in range(steps):
            if len(running) < 5:
                chance = self.random.random()
                past = max(self._last_ts - self.random.randrange(30 << 18), self.rows.safe_point)
                new = (
                    self.transaction() if chance < 0.8 else self.read(past) if chance < 0.97 else self.collect_garbage()
                )
                running.append(new)
            chosen = self.random.choice(running)
            if next(chosen, self) is self:
                running.remove(chosen)
        self.finish_locks(MAX_TS - 1)
        for _ in self.read(self.ts()):
            pass
        self.check()

    def check(self) -> None:
        """Compare all reads with the committed transactions, replayed in order."""
        committed = sorted((commit_ts, start_ts) for start_ts, commit_ts in self.outcomes.items() if commit_ts)
        versions: dict[bytes, list[tuple[int, Value]]] = {key: [(0, None)] for key in KEYS}
        touched = dict.fromkeys(KEYS, 0)
        for commit_ts, start_ts in committed:
            txn = self.txns[start_ts]
            for key, value in txn.writes.items():
                assert touched[key] <= txn.read_ts[key], f"{start_ts} overwrote a change that it had not seen"
                touched[key] = commit_ts
                if not isinstance(value, Op):
                    versions[key].append((commit_ts, value))
        for ts, key, seen in self.reads:
            expected = [value for commit_ts, value in versions[key] if commit_ts <= ts][-1]
            assert seen == expected, f"a read of {key!r} at {ts} saw {seen!r} instead of {expected!r}"
