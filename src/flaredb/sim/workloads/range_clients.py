"""Clients of a database that delete and protect ranges, among puts, adds, scans and counts. replay.py checks them.

All use the same few keys, between which regions are split. A range with a few keys counts as large here.
"""

from collections import Counter
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.resolving.old_locks import finish_old_locks
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_ranges import Range
from flaredb.client.core.txn.state.transaction import Phase, TxnState
from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.replay import Add, Attempt, Clear, Put, Replay, Seen
from flaredb.sim.machines.noted_spares import NotedSpares
from flaredb.sim.machines.reruns import run_transaction
from flaredb.sim.machines.txn_driver import NEVER, TxnDriver
from flaredb.sim.workloads.transactions import REGION_MS, SETTLE_SECONDS
from flaredb.sim.world import MS, SECOND, Violation
from flaredb.txn.rows import decode_version, encode_key

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

FIRST_KEY, END_KEY = b"m/", b"m0"
KEYS = [b"m/%02d" % number for number in range(18)]
COUNTERS = KEYS[3::6]
OTHERS = [key for key in KEYS if key not in COUNTERS]
RECEIPTS = (b"d/receipts/%d", b"x/receipts/%d")
"""A key that one transaction writes and nobody deletes tells whether that has committed, and when."""

STEPS_TO_DEATH = 50
THINK_MS_MAX = 150
SLOW_MS_MAX = 300
SPLIT_MS = 1_500
POLL_US = SECOND // 4


class RangeClients:
    """Runs the clients until the faults end, and checks what they saw."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster, self._world = cluster, cluster.world
        self._rng = cluster.world.rng("ranges")
        self._attempts: list[tuple[Attempt, TxnState, bytes]] = []
        """Each with its receipt, if it has one."""
        self._spares: set[int] = set()
        self._running = 0
        self.replay: Replay | None = None
        self.counts = Counter[str]()
        """Of the transactions that have committed."""

    def start(self) -> None:
        """Start the clients."""
        if count := self._cluster.options.workload.ranges:
            self._split(2)
            for number in range(count):
                self._think(f"g{number}", None)

    def check(self) -> None:
        """Await the last transactions, and read all rows. Pre: the cluster has converged. Errors: Violation."""
        if not self._attempts:
            return
        world = self._world
        world.run_until(world.now_us + SETTLE_SECONDS * SECOND, lambda: not self._running)
        self._settle("read", self._read_all)
        if not self._cluster.drift.missed_us:
            self.replay = Replay(KEYS, [self._completed(*each) for each in self._attempts])
            for violation in self.replay.violations:
                raise Violation(f"ranges: {violation}")

    def check_collected(self) -> None:
        """No range stays locked, and garbage collection removes all range records and changes no row. Errors:
        Violation."""
        cluster, world = self._cluster, self._world
        if not self._attempts:
            return
        end_us = world.now_us + SETTLE_SECONDS * SECOND
        while left := cluster.range_records.left(locks_only=not cluster.options.workload.collects_garbage):
            if world.now_us >= end_us:
                raise Violation(f"{left} stays for {SETTLE_SECONDS} s after all clients have ended")
            if cluster.range_records.left(locks_only=True):
                self._settle("unlocked", _finish_others)
            world.run_until(world.now_us + POLL_US)
        self.check()

    def _settle(self, what: str, plan_of: Any) -> None:
        world, results = self._world, list[Any]()
        core, driver = self._connect("g-end")
        end_us = world.now_us + SETTLE_SECONDS * SECOND
        while not results or isinstance(results[0], ClientError):
            if world.now_us >= end_us:
                raise Violation(f"the ranges cannot be {what} within {SETTLE_SECONDS} s after healing: {results}")
            results.clear()
            driver.start(plan_of(core), results.append)
            world.run_until(end_us, lambda: bool(results))
        if isinstance(results[0], Exception):
            raise results[0]

    def _read_all(self, core: TxnCore) -> Plan[None]:
        """The receipts are read so that none of them stays locked."""

        def read(txn: TxnOperations) -> Plan[None]:
            yield from txn.get_many([receipt for _, _, receipt in self._attempts if receipt])
            yield from _scan(txn, record, (FIRST_KEY, END_KEY))
            self._attempts.append((record, txn.txn, b""))

        record = Attempt(len(self._attempts), self._world.next_order())
        yield from _finish_others(core)
        yield from single_calls.once(core, read, None)
        record.returned, record.outcome = self._world.next_order(), Outcome.DONE

    def _completed(self, record: Attempt, txn: TxnState, receipt: bytes) -> Attempt:
        """Add the timestamps, and what the receipt tells."""
        record.start_ts, record.commit_ts = txn.attempt.start_ts, txn.commit_ts
        record.locked_ts = max(
            txn.attempt.start_ts,
            txn.attempt.for_update_ts,
            *(lock.for_update_ts for lock in txn.attempt.locks.values()),
        )
        record.read_ts = (txn.attempt.newest_ts, *([txn.view.ts] if txn.view is not None else ()))
        if record.outcome is Outcome.OPEN and txn.phase in (Phase.COMMITTING, Phase.UNKNOWN) and txn.attempt.start_ts:
            record.outcome = Outcome.UNKNOWN
        rows = (node.disk.engine.get("txn-latest", encode_key(receipt)) for node in self._cluster.stores if receipt)
        found_ts = max((decode_version(row).commit_ts for row in rows if row is not None), default=0)
        if receipt and record.outcome is Outcome.UNKNOWN:
            record.outcome, record.commit_ts = Outcome.OPEN, found_ts
        elif record.commit_ts and (record.outcome is Outcome.REFUSED or (receipt and found_ts != record.commit_ts)):
            raise Violation(f"R{record.number} was reported as {record.outcome.value} at {txn.commit_ts}: {found_ts}")
        elif found_ts and not record.commit_ts:
            raise Violation(f"R{record.number} was reported as {record.outcome.value}, but committed at {found_ts}")
        if record.start_ts in self._spares:
            record.locked_ts = max(record.locked_ts, record.commit_ts)
        return record

    # ------------------------------------------------ the clients

    def _split(self, count: int = 1) -> None:
        if not self._cluster.is_healing:
            chosen = self._rng.sample(KEYS, count)
            self._cluster.admin.split_at([self._rng.choice((key, encode_key(key))) for key in chosen])
            self._world.after(int(self._rng.expovariate(1 / (SPLIT_MS * MS))), self._split)

    def _connect(self, name: str) -> tuple[TxnCore, TxnDriver]:
        workload = self._cluster.options.workload
        options = ClientOptions(timeout_ms=workload.operation_ms, read_try_ms=workload.read_try_ms)
        core = TxnCore(Core(options, lambda: self._world.now_us // MS, self._rng))
        core.spare = NotedSpares(self._spares)
        core.small_range_keys = self._rng.choice((0, 0, 0, 2))
        return core, TxnDriver(self._cluster, name, core).with_drawn_replica_reads()

    def _think(self, name: str, client: tuple[TxnCore, TxnDriver] | None) -> None:
        mean_us = min(self._cluster.options.workload.think_ms, THINK_MS_MAX) * MS
        self._world.after(int(self._rng.expovariate(1 / mean_us)), lambda: self._next(name, client))

    def _next(self, name: str, client: tuple[TxnCore, TxnDriver] | None) -> None:
        if self._cluster.is_healing:
            return
        world, rng = self._world, self._rng
        core, driver = client = client or self._connect(name)
        dies = rng.random() < self._cluster.options.workload.client_deaths
        kind = rng.choice(
            (self._fill, self._fill, self._delete, self._mix, self._mix) if self._attempts else (self._fill,)
        )
        records: list[tuple[Attempt, TxnState]] = []
        self._running += 1

        def call(txn: TxnOperations) -> Plan[None]:
            if records:
                records[-1][0].outcome = Outcome.REFUSED
            record = Attempt(len(self._attempts), world.next_order() if not records else records[0][0].invoked)
            receipt = rng.choice(RECEIPTS) % record.number if dies or rng.random() < 0.25 else b""
            self._attempts.append((record, txn.txn, receipt))
            records.append((record, txn.txn))
            return _then_put(txn, kind(txn, record), receipt)

        def ended(result: Any) -> None:
            if isinstance(result, Exception) and not isinstance(result, ClientError):
                raise result
            record, txn = records[-1]
            record.returned, record.outcome = world.next_order(), Outcome.DONE
            if isinstance(result, ClientError):
                record.outcome = Outcome.UNKNOWN if result.undetermined else Outcome.REFUSED
            else:
                self._count(txn)
            world.trace(
                name, "ranges", f"R{record.number} {record.outcome.value} {txn.attempt.start_ts} {txn.commit_ts}"
            )
            world.explain(name, "steps", f"{record.steps} {result or ''}")
            if not dies:
                self._running -= 1
                self._think(name, client)

        def bury() -> None:
            driver.steps_left = 0
            self._running -= 1
            self.counts["deaths with range locks"] += any(
                not record.returned and bool(txn.attempt.asked_ranges or txn.buffer.deleted)
                for record, txn in records[-1:]
            )
            self._think(name, None)

        driver.steps_left = rng.randrange(1, STEPS_TO_DEATH) if dies else NEVER
        if dies:
            world.after(SECOND // 2, bury)
        driver.start(self._run(core, call), ended)

    def _run(self, core: TxnCore, call: single_calls.Call[None]) -> Plan[None]:
        """The inner plans are made after this one: Python closes a dead client's generators oldest first."""
        dice = self._rng.random()
        if dice >= 0.6:
            yield from run_transaction(core, call, self._rng.random() < 0.15, is_serializable=True)
            return
        if dice >= 0.25:
            yield from single_calls.repeated(core, call, None, then_locks=self._rng.random() < 0.2)
            return
        txn = TxnOperations(core, True, None, is_serializable=True)
        try:
            yield from call(txn)
            yield from txn.commit()
        except ClientError:
            yield from txn.roll_back()
            raise

    def _count(self, txn: TxnState) -> None:
        self.counts["range deletes"] += bool(txn.buffer.deleted)
        self.counts["waits for range locks"] += txn.reader is not None
        self.counts["pessimistic scans"] += bool(txn.attempt.shared) and txn.is_pessimistic
        self.counts["turns on ranges"] += bool(txn.attempt.shared) and not txn.is_pessimistic

    def _fill(self, txn: TxnOperations, record: Attempt) -> Plan[None]:
        for key in self._rng.sample(OTHERS, self._rng.choice((1, 1, 3, 8, 12))):
            yield from self._put(txn, record, key)

    def _put(self, txn: TxnOperations, record: Attempt, key: bytes) -> Plan[None]:
        value = b"R%d," % record.number * (100 if self._rng.random() < 0.03 else 1)
        expires = self._cluster.options.workload.expiring and self._rng.random() < 0.15
        record.steps.append(step := Put(key, value, self._rng.choice((30, 400, 3_000)) if expires else 0))
        return txn.put(key, value, step.ttl_ms / 1000 or None)

    def _delete(self, txn: TxnOperations, record: Attempt) -> Plan[None]:
        low, high = self._range()
        yield from txn.delete_range(low, high, None)
        record.steps.append(Clear(low, high, not txn.txn.buffer.deleted.outside(low, high)))

    def _mix(self, txn: TxnOperations, record: Attempt) -> Plan[None]:
        rng = self._rng
        for _ in range(rng.randint(1, 4)):
            dice, key = rng.random(), rng.choice(KEYS)
            if dice < 0.25:
                yield from _scan(txn, record, self._range(), rng.random() < 0.3, rng.choice((None, None, 1, 3)))
            elif dice < 0.3:
                low, high = self._range()
                record.steps.append(Seen(low, high, (yield from txn.count(low, high, None))))
            elif dice < 0.45:
                value = yield from rng.choice((txn.get, txn.get_for_update))(key)
                record.steps.append(Seen(key, key + b"\x00", {} if value is None else {key: value}))
            elif dice < 0.65:
                yield from self._delete(txn, record)
            elif dice < 0.8:
                record.steps.append(add := Add(rng.choice(COUNTERS), rng.randrange(1, 1_000)))
                yield from txn.add(*add)
            elif dice < 0.83:
                record.steps.append(Put(key, None))
                yield from txn.delete(key)
            else:
                yield from self._put(txn, record, rng.choice(OTHERS))
            if rng.random() < 0.1:  # whole range deletes can pass its snapshot, or meet its locks
                yield Wait(rng.randrange(1, SLOW_MS_MAX))

    def _range(self) -> Range:
        first = self._rng.randrange(-2, len(KEYS))
        end = max(first, 0) + self._rng.choice((1, 3, 6, 6, 12, 30))
        high = self._rng.choice((KEYS[end], KEYS[end - 1] + b"\x00")) if end < len(KEYS) else END_KEY
        return KEYS[first] if first >= 0 else FIRST_KEY, high


def _scan(
    txn: TxnOperations, record: Attempt, wanted: Range, reverse: bool = False, limit: int | None = None
) -> Plan[None]:
    low, high = wanted
    cursor, rows = txn.cursor(ScanSpec(low, high, limit=limit, reverse=reverse)), dict[bytes, bytes]()
    while page := (yield from txn.page(cursor)):
        rows.update(page)
    if len(rows) == limit:
        low, high = (min(rows), high) if reverse else (low, max(rows) + b"\x00")
    record.steps.append(Seen(low, high, rows))


def _then_put(txn: TxnOperations, work: Plan[None], receipt: bytes) -> Plan[None]:
    yield from work
    if receipt:
        yield from txn.put(receipt, b"1")


def _finish_others(core: TxnCore) -> Plan[int]:
    now_ts = yield from core.timestamp(core.now_ms() + REGION_MS)
    return (yield from finish_old_locks(core, now_ts, REGION_MS))
