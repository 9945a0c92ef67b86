"""Clients whose transactions write values that expire, and the check of what they saw.

Every value is written once. Expiry goes by timestamps, so the check needs no tolerance, whatever the clocks do.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import prefix_end
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.cluster.expiry import expiry_read
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads import gets
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.read_view import ReadView
from flaredb.client.core.txn.state.transaction import Phase, TxnState
from flaredb.model.modify import Action
from flaredb.sim.machines.txn_driver import NEVER, TxnDriver
from flaredb.sim.workloads import range_clients
from flaredb.sim.workloads.transactions import STEPS_TO_DEATH
from flaredb.sim.world import MS, SECOND, Violation
from flaredb.txn import rows
from flaredb.txn.commands import MAX_TS
from flaredb.txn.times import physical_ms

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

PREFIXES = (b"d/expiring/", b"x/expiring/")
CLIENTS = 3
KEYS_OF_A_PREFIX = 2
CALLS_OF_A_GROUP = 80
"""Then clients go on to new keys, which no write with an unknown outcome puts in doubt."""

TTLS_MS = (0, 5, 30, 30, 100, 100, 400, 2_000)


@dataclass(slots=True)
class Written:
    """A value that a transaction has tried to write."""

    key: bytes
    txn: TxnState
    ttl_ms: int
    kept_ms: int = 0
    """The expiry of the value that it changes, which it keeps instead."""
    before_ms: int = 0
    """The expiry of the value that it has read."""
    returned: int = NEVER
    """World.next_order at which its client learned of the commit."""

    def expiry_bounds(self) -> tuple[int, int]:
        """The earliest and the latest time at which it may expire."""
        if self.kept_ms or not self.ttl_ms:
            return self.kept_ms or NEVER, self.kept_ms or NEVER
        last_ms = physical_ms(self.txn.commit_ts) + self.ttl_ms if self.txn.commit_ts else NEVER - 1
        return physical_ms(self.txn.start_ts) + self.ttl_ms, last_ms


@dataclass(slots=True)
class Seen:
    """A read of one key, at one timestamp or, for a read of the newest value, between two."""

    key: bytes
    value: bytes | None
    expires_ms: int
    first_ts: int
    last_ts: int
    invoked: int = NEVER
    """World.next_order of a read of the newest value, which need not see a commit that is still under way."""


class ExpiringVersions:
    """Runs the clients until the faults end."""

    def __init__(self, cluster: SimCluster, connect: Callable[[str], tuple[TxnCore, TxnDriver]]) -> None:
        self._cluster, self._world, self._connect = cluster, cluster.world, connect
        self._rng = cluster.world.rng("expiring versions")
        self._calls = 0
        self.written: dict[bytes, Written] = {}
        self.seen: list[Seen] = []

    def start(self) -> None:
        """Start the clients."""
        for number in range(CLIENTS):
            self._think(f"y{number}", None)

    def check(self) -> None:
        """Errors: Violation."""
        for problem in self._stray_marks():
            raise Violation(f"expiring version: {problem}")
        if self._cluster.drift.missed_us:
            return
        by_key: dict[bytes, list[Written]] = {}
        for value, write in self.written.items():
            by_key.setdefault(write.key, []).append(write)
            if 0 < write.before_ms <= physical_ms(write.txn.commit_ts):
                raise Violation(f"expiring version: {value[:20]!r} was committed after what it had read had expired")
        for seen in self.seen:
            if problem := self._judge(seen, by_key.get(seen.key, [])):
                raise Violation(f"expiring version: {problem}: {seen}")

    def _think(self, name: str, client: tuple[TxnCore, TxnDriver] | None) -> None:
        pause_us = int(self._rng.expovariate(1 / (min(self._cluster.options.workload.think_ms, 60) * MS)))
        self._world.after(pause_us, lambda: self._next(name, client or self._connect(name)))

    def _next(self, name: str, client: tuple[TxnCore, TxnDriver]) -> None:
        if self._cluster.is_healing:
            return
        core, driver = client

        def ended(result: Any) -> None:
            if isinstance(result, Exception) and not isinstance(result, ClientError):
                raise result
            if not dies:
                self._think(name, client)

        def bury() -> None:
            driver.steps_left = 0
            self._think(name, None)

        dies = self._rng.random() < self._cluster.options.workload.client_deaths
        driver.steps_left = self._rng.randrange(1, STEPS_TO_DEATH) if dies else NEVER
        if dies:
            self._world.after(SECOND // 2, bury)
        self._calls += 1
        prefixes = [b"%b%04d/" % (prefix, self._calls // CALLS_OF_A_GROUP) for prefix in PREFIXES]
        keys = [key_prefix + b"%d" % number for key_prefix in prefixes for number in range(KEYS_OF_A_PREFIX)]
        dice = self._rng.random()
        if dice < 0.3:
            plan = self._read_newest(core, self._rng.choice(keys))
        elif dice < 0.55:
            plan = self._scan(core, self._rng.choice(prefixes), keys)
        else:
            plan = self._write(core, self._rng.sample(keys, self._rng.randint(1, 2)), self._calls)
        driver.start(plan, ended)

    def _read_newest(self, core: TxnCore, key: bytes) -> Plan[None]:
        """As TiKV's clients may."""
        deadline_ms, view = core.now_ms() + core.options.timeout_ms, ReadView(MAX_TS)
        first_ts = yield from core.timestamp(deadline_ms)
        invoked = self._world.next_order()
        value = yield from gets.get(core, view, key, deadline_ms)
        last_ts = yield from core.timestamp(deadline_ms)
        if not self._cluster.options.faults.pd_copy_ms:  # a recovery skips an hour, which no store foresees
            self.seen.append(Seen(key, value, view.expiries.get(key, 0), first_ts, last_ts, invoked))

    def _scan(self, core: TxnCore, prefix: bytes, keys: list[bytes]) -> Plan[None]:
        snapshot = TxnOperations(core, False, None)
        cursor = snapshot.cursor(ScanSpec(prefix, prefix_end(prefix), reverse=self._rng.random() < 0.3))
        found: dict[bytes, tuple[bytes | None, int]] = {}
        try:
            while page := (yield from snapshot.page_with_expiry(cursor)):
                times = cursor.snapshot.expiries or {}  # by timestamps, which may be ahead of the page's Unix times
                found |= {key: (value, times.get(key, 0)) for key, value, _ in page}
        finally:
            snapshot.abandon()
        ts = snapshot.txn.start_ts
        for key in keys:
            if key.startswith(prefix):
                value, expires_ms = found.get(key, (None, 0))
                self.seen.append(Seen(key, value, expires_ms, ts, ts))

    def _write(self, core: TxnCore, keys: list[bytes], number: int) -> Plan[None]:
        rng = self._rng
        operations = TxnOperations(core, rng.random() < 0.3, None, is_serializable=True)
        txn, writes = operations.txn, []
        try:
            for key in keys:
                ttl_ms, dice = rng.choice(TTLS_MS), rng.random()
                value = b"%d%b," % (number, key) * rng.choice((1, 1, 20))
                write = Written(key, txn, ttl_ms)
                before = (yield from operations.get_for_update(key)) if dice < 0.7 else None
                if before is not None:
                    write.before_ms = expiry_read(txn, key)
                if before is not None and dice < 0.3:
                    write.ttl_ms, write.kept_ms = 0, write.before_ms
                    yield from operations.change(Action.APPEND, key, value, ttl_ms / 1000 or None)
                    value = before + value
                else:
                    yield from operations.put(key, value, ttl_ms / 1000 or None)
                self.written[value] = write
                writes.append(write)
            yield from operations.commit()
        except ClientError:
            yield from operations.roll_back()
            raise
        for write in writes:
            write.returned = self._world.next_order()

    def _judge(self, seen: Seen, writes: list[Written]) -> str:
        """What is wrong with a read; "" if nothing."""
        certain = [w for w in writes if 0 < w.txn.commit_ts <= seen.first_ts and w.returned <= seen.invoked]
        newest = max(certain, key=lambda write: write.txn.commit_ts, default=None)
        if seen.value is not None:
            write = self.written[seen.value]
            earliest_ms, latest_ms = write.expiry_bounds()
            if not earliest_ms <= (seen.expires_ms or NEVER) <= latest_ms:
                return f"the value should expire between {earliest_ms} and {latest_ms}"
            if 0 < seen.expires_ms <= physical_ms(seen.first_ts):
                return "the value had expired"
            if newest is not None and 0 < write.txn.commit_ts < newest.txn.commit_ts:
                return "the value had been replaced"
            return ""
        if newest is None:
            return ""
        later = [write for write in writes if _may_follow(write.txn, newest.txn.commit_ts, seen.last_ts)]
        if any(write.expiry_bounds()[0] <= physical_ms(seen.last_ts) for write in (newest, *later)):
            return ""
        return f"the value committed at {newest.txn.commit_ts} is missing before its time"

    def _stray_marks(self) -> Iterator[str]:
        """Garbage collection finds a newest version that expires by its mark, and removes no other marks."""
        for node in self._cluster.stores:
            engine = node.disk.engine
            for prefix in (*PREFIXES, range_clients.FIRST_KEY):
                bounds = rows.encode_key(prefix), rows.encode_key(prefix + b"\xff")
                times = ((key, rows.expiry_of(row)) for key, row in engine.scan("txn-latest", *bounds))
                wanted = {rows.expiry_key(key, expires_ms) for key, expires_ms in times if expires_ms}
                marks = {key for key, _ in engine.scan("txn-history", *bounds) if rows.is_expiry_key(key)}
                if marks != wanted:
                    yield f"{node.name} lacks the marks {sorted(wanted - marks)}, and has {sorted(marks - wanted)}"


def _may_follow(txn: TxnState, after_ts: int, until_ts: int) -> bool:
    """Whether a transaction may have committed between the two timestamps."""
    if txn.commit_ts:
        return after_ts < txn.commit_ts <= until_ts
    return txn.phase in (Phase.COMMITTING, Phase.UNKNOWN) and txn.start_ts < until_ts
