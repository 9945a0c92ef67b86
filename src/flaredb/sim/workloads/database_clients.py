"""Clients of a database: serializable transactions and single calls, recorded for serializability.py.

They use a few keys in the first and the last region at a time, and go on to new ones, so that scans meet phantoms.
"""

from functools import partial
from typing import TYPE_CHECKING, Any, cast

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import ClientOptions, prefix_end
from flaredb.client.core.retry import Core
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.modify import Action
from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.serializability import Observed, Writers, violations
from flaredb.sim.machines.reruns import run_transaction
from flaredb.sim.machines.txn_driver import NEVER, TxnDriver
from flaredb.sim.workloads import counters
from flaredb.sim.workloads.definitions import Definitions
from flaredb.sim.workloads.expiring_versions import ExpiringVersions
from flaredb.sim.workloads.transactions import SETTLE_SECONDS, STEPS_TO_DEATH
from flaredb.sim.world import MS, SECOND, Violation

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

PREFIXES = (b"d/database/", b"x/database/")
KEYS_OF_A_PREFIX = 3
TRANSACTIONS_OF_A_GROUP = 30
SHORT_LOCK_MS = 10
SLOW_MS_MAX = 200
COUNTING = 0.25


class DatabaseClients:
    """Runs the clients until the faults end, and checks what they saw."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster, self._world = cluster, cluster.world
        self._rng = cluster.world.rng("database")
        self.observed: list[Observed] = []
        self._running = 0
        self.expiring = ExpiringVersions(cluster, self._connect)
        self.definitions = Definitions(cluster, self._connect)

    def start(self) -> None:
        """Start the clients."""
        workload = self._cluster.options.workload
        if workload.serializable and workload.expiring:
            self.expiring.start()
        self.definitions.start()
        for number in range(workload.serializable):
            self._think(f"d{number}", None)

    def check(self) -> None:
        """Await the last transactions, and read all rows. Pre: the cluster has converged. Errors: Violation."""
        world, results = self._world, list[Any]()
        self.expiring.check()
        self.definitions.check()
        if not self.observed or self._cluster.drift.missed_us:
            return
        world.run_until(world.now_us + SETTLE_SECONDS * SECOND, lambda: not self._running)
        core, driver = self._connect("d-end")
        end_us = world.now_us + SETTLE_SECONDS * SECOND
        while not results or isinstance(results[0], ClientError):
            if world.now_us >= end_us:
                raise Violation(f"the database cannot be read within {SETTLE_SECONDS} s after healing: {results}")
            results.clear()
            driver.start(single_calls.once(core, _read_all, None), results.append)
            world.run_until(end_us, lambda: bool(results))
        for violation in violations(self.observed, *results[0]):
            raise Violation(violation)

    def _connect(self, name: str) -> tuple[TxnCore, TxnDriver]:
        workload = self._cluster.options.workload
        options = ClientOptions(timeout_ms=workload.operation_ms, read_try_ms=workload.read_try_ms)
        core = TxnCore(Core(options, lambda: self._world.now_us // MS, self._rng))
        return core, TxnDriver(self._cluster, name, core).with_drawn_replica_reads()

    def _think(self, name: str, client: tuple[TxnCore, TxnDriver] | None) -> None:
        pause_us = int(self._rng.expovariate(1 / (self._cluster.options.workload.think_ms * MS)))
        self._world.after(pause_us, lambda: self._next(name, client or self._connect(name)))

    def _next(self, name: str, client: tuple[TxnCore, TxnDriver]) -> None:
        if self._cluster.is_healing:
            return
        core, driver = client
        record = self._observe()
        self._running += 1

        def ended(result: Any) -> None:
            if isinstance(result, Exception) and not isinstance(result, ClientError):
                raise result
            record.returned, record.outcome = self._world.next_order(), Outcome.DONE
            if isinstance(result, ClientError):
                record.outcome = Outcome.UNKNOWN if result.undetermined else Outcome.REFUSED
            self._world.trace(name, "database", str(record))
            if not dies:
                self._running -= 1
                self._think(name, client)

        def bury() -> None:
            driver.steps_left = 0
            self._running -= 1
            self._think(name, None)

        dies = self._rng.random() < self._cluster.options.workload.client_deaths
        driver.steps_left = self._rng.randrange(1, STEPS_TO_DEATH) if dies else NEVER
        if dies:
            self._world.after(SECOND // 2, bury)
        driver.start(self._call(core, record), ended)

    def _call(self, core: TxnCore, record: Observed) -> Plan[None]:
        rng, mark = self._rng, b"%d," % record.number
        prefixes = [b"%b%04d/" % (prefix, record.number // TRANSACTIONS_OF_A_GROUP) for prefix in PREFIXES]
        if record.number // TRANSACTIONS_OF_A_GROUP % 3 == 1:  # in one region, where the leader checks the reads
            prefixes.pop()
        keys = [key_prefix + b"%d" % number for key_prefix in prefixes for number in range(KEYS_OF_A_PREFIX)]
        dice, key = rng.random(), rng.choice(keys)
        if record.number // TRANSACTIONS_OF_A_GROUP % 5 == 2:  # a hot key
            yield from self._change_one(core, record, keys[0])
        elif rng.random() < COUNTING:
            txn = TxnOperations(core, rng.random() < 0.25, None, is_serializable=True)
            yield from counters.count(txn, record, rng, lambda: self._beside_adds(txn, record, prefixes, keys))
        elif dice < 0.2:
            yield from self._read_newest(single_calls.SingleCalls(core), record, rng.choice(prefixes), keys)
        elif dice < 0.3:
            yield from self._change_one(core, record, key)
        elif dice < 0.35:
            record.appends = [each + b"/" + mark for each in rng.sample(keys, rng.randint(1, 2))]
            pairs = dict.fromkeys(record.appends, mark)
            if len(pairs) == 1:
                yield from single_calls.put(core, record.appends[0], mark, None)
            else:
                yield from single_calls.once(core, lambda txn: txn.put_many(pairs), None)
        elif dice < 0.4:
            yield from self._outlast_locks(core, record, keys)
        elif dice < 0.47:
            work = counters.read_and_add(record, rng)
            yield from run_transaction(core, work, rng.random() < 0.25, is_serializable=False)
        else:
            record.appends = rng.sample(keys, rng.choice((0, 1, 1, 1, 2)))
            work = partial(self._read_and_append, record=record, prefixes=prefixes, keys=keys)
            if rng.random() < 0.4:
                yield from run_transaction(core, work, rng.random() < 0.25, is_serializable=True)
                return
            txn = TxnOperations(core, rng.random() < 0.25, None, is_serializable=True)
            try:
                yield from work(txn)
                yield from txn.commit()
            except ClientError:
                yield from txn.roll_back()
                raise

    def _observe(self) -> Observed:
        self.observed.append(record := Observed(len(self.observed), self._world.next_order()))
        return record

    def _read_newest(
        self, calls: single_calls.SingleCalls, record: Observed, prefix: bytes, keys: list[bytes]
    ) -> Plan[None]:
        """A get, a batch or a page without a timestamp."""
        rng, dice = self._rng, self._rng.random()
        if dice < 0.3:
            record.reads.append((keys[0], _writers((yield from calls.get(keys[0], None, None)))))
        elif dice < 0.6:
            record.reads += zip(keys, map(_writers, (yield from calls.get_many(keys, None, None))), strict=True)
        else:
            low, high, limit, reverse = prefix, prefix_end(prefix), rng.choice((2, 100, 100)), rng.random() < 0.3
            spec = ScanSpec(low, high, limit=limit, reverse=reverse)
            if (page := (yield from calls.first_rows(spec, b"", None))) is not None:
                rows = {key: _writers(cast(bytes, value)) for key, value in page.pairs}
                if len(rows) == limit:
                    low, high = (min(rows), high) if reverse else (low, max(rows) + b"\x00")
                record.scans.append((low, high, rows))

    def _change_one(self, core: TxnCore, record: Observed, key: bytes) -> Plan[None]:
        """Append by a single call. What a compare-and-swap returns is a read, also if its request was repeated."""
        calls, mark = single_calls.SingleCalls(core), b"%d," % record.number
        if self._rng.random() < 0.5:
            record.appends = [key]
            yield from calls.append(key, mark, None, None, None)
            return
        old = (yield from calls.get(key, None, None)) if self._rng.random() < 0.8 else None
        record.appends = [key]
        swap = yield from calls.compare_and_swap(key, old, (old or b"") + mark, None, None, None)
        record.appends, record.reads = [key] * swap.swapped, [(key, _writers(swap.previous))]

    def _read_and_append(
        self, txn: TxnOperations, record: Observed, prefixes: list[bytes], keys: list[bytes]
    ) -> Plan[None]:
        """Only the reads of the last run count. Every run appends to the same keys, so a second commit would show."""
        record.reads, record.scans = [], []
        if not txn.txn.start_ts and self._rng.random() < 0.2:  # retry locks have taken the snapshot earlier
            yield from self._read_unchecked(txn, prefixes, keys)
        for _ in range(self._rng.randint(1, 2)):
            yield from self._read(txn, record, prefixes, keys)
        for key in record.appends:
            yield from txn.change(Action.APPEND, key, b"%d," % record.number)

    def _beside_adds(
        self, txn: TxnOperations, record: Observed, prefixes: list[bytes], keys: list[bytes]
    ) -> Plan[None]:
        """What else a transaction that counts does: perhaps a read, and perhaps a put or an append."""
        rng, mark = self._rng, b"%d," % record.number
        if rng.random() < 0.3:
            yield from self._read(txn, record, prefixes, keys)
        dice, key = rng.random(), rng.choice(keys)
        if dice < 0.2:
            record.appends = [key + b"/" + mark]
            yield from txn.put(record.appends[0], mark)
        elif dice < 0.4:
            record.appends = [key]
            yield from txn.change(Action.APPEND, key, mark)

    def _read_unchecked(self, txn: TxnOperations, prefixes: list[bytes], keys: list[bytes]) -> Plan[None]:
        """A transaction's first reads, exempt from its check. They count as a transaction of their own."""
        record = self._observe()
        for _ in range(2):
            yield from self._read(txn.unchecked(), record, prefixes, keys, may_lock=False)
        record.returned, record.outcome = self._world.next_order(), Outcome.DONE

    def _outlast_locks(self, core: TxnCore, record: Observed, keys: list[bytes]) -> Plan[None]:
        """A pessimistic transaction that is slower than its locks last."""
        txn = TxnOperations(core, True, None, is_serializable=True)
        txn.txn.attempt.limit_locks(SHORT_LOCK_MS)
        try:
            for key in self._rng.sample(keys, 3):
                record.reads.append((key, _writers((yield from txn.get_for_update(key)))))
                yield Wait(self._rng.randrange(1, SLOW_MS_MAX))
            if self._rng.random() < 0.3:
                record.appends = [key]
                yield from txn.change(Action.APPEND, key, b"%d," % record.number)
            yield from txn.commit()
        except ClientError:
            yield from txn.roll_back()
            raise

    def _read(
        self, txn: TxnOperations, record: Observed, prefixes: list[bytes], keys: list[bytes], may_lock: bool = True
    ) -> Plan[None]:
        rng = self._rng
        dice, chosen = rng.random(), rng.sample(keys, 2)
        if dice < 0.15 and txn.txn.cache is not None:  # as a table does with its definition
            txn.txn.cache.wanted = chosen[1]
        if dice < 0.4:
            value = yield from (txn.get if dice < 0.3 or not may_lock else txn.get_for_update)(chosen[0])
            record.reads.append((chosen[0], _writers(value)))
        elif dice < 0.6:
            record.reads += zip(chosen, map(_writers, (yield from txn.get_many(chosen))), strict=True)
        else:
            low, reverse, limit = rng.choice(prefixes), rng.random() < 0.3, rng.choice((None, None, 1, 2))
            high = prefix_end(low)
            if dice > 0.85:
                value = yield from txn.get_before_scan(chosen[0], ScanSpec(low, high, limit=limit, reverse=reverse))
                record.reads.append((chosen[0], _writers(value)))
            rows = yield from _scan(txn, low, reverse, limit)
            if len(rows) == limit:
                low, high = (min(rows), high) if reverse else (low, max(rows) + b"\x00")
            record.scans.append((low, high, rows))


def _scan(
    txn: TxnOperations, prefix: bytes, reverse: bool = False, limit: int | None = None
) -> Plan[dict[bytes, Writers]]:
    cursor = txn.cursor(ScanSpec(prefix, prefix_end(prefix), limit=limit, reverse=reverse))
    found: dict[bytes, Writers] = {}
    while rows := (yield from txn.page(cursor)):
        found.update((key, _writers(value)) for key, value in rows)
    return found


def _read_all(txn: TxnOperations) -> Plan[tuple[dict[bytes, Writers], dict[bytes, Writers]]]:
    rows = (yield from _scan(txn, PREFIXES[0])) | (yield from _scan(txn, PREFIXES[1]))
    return rows, (yield from counters.read_all(txn))


def _writers(value: bytes | None) -> Writers:
    return tuple(map(int, (value or b"").split(b",")[:-1]))
