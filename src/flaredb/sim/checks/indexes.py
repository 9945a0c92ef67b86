"""Compares each store's index of changes with its rows, and its safe point with the collections that it has applied.

What is expected is derived from the rows here, not by the code that writes the index.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.single_calls import once
from flaredb.engine.base import CF_EXPIRY, CF_META, Reader
from flaredb.model.ids import RegionId
from flaredb.model.keys import CHANGES_PREFIX, EXPIRIES_PREFIX, INDEX_END
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.sim.checks.samples import sample_errors
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.world import MS, Violation
from flaredb.store.index.change_index import raw_key_of
from flaredb.store.scans import has_rows
from flaredb.store.store import Store
from flaredb.store.txn.latches import Pending
from flaredb.store.txn.safe_point import load_safe_point
from flaredb.txn import rows
from flaredb.txn.change_index import parse_row_key, period_key
from flaredb.txn.commands import MAX_TS, CollectGarbage
from flaredb.txn.range_records import END, outside

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode

CHECK_STEPS = 2_048

LONG_TTL_PREFIX = b"d/ttl/"
LONG_TTL_S = 365 * 86_400
"""Beyond the error of any simulated clock."""


class IndexChecks:
    """Checks a store at its start, now and then after a step, and at the end of the run. Errors: Violation."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._steps = 0
        self._collections: dict[RegionId, dict[int, int]] = {}
        """By region and safe point: the first log entry that has removed garbage up to it."""

    def before_apply(self, store: Store, commands: list[Pending]) -> None:
        """Note the collections in an entry that its leader is about to apply."""
        for pending in commands:
            if isinstance(pending.command, CollectGarbage):
                region_id = pending.request.region_id
                index = store.peers[region_id].applied_index + 1
                self._collections.setdefault(region_id, {}).setdefault(pending.command.safe_point, index)

    def after_step(self, node: StoreNode, store: Store) -> None:
        """Check the safe point, and sometimes the index."""
        for region_id in store.handled if self._collections else ():
            peer, known = store.peers.get(region_id), store.read_times.safe_point
            for safe_point, index in self._collections.get(region_id, {}).items():
                if safe_point > known and peer is not None and peer.applied_index >= index:
                    raise Violation(f"{node.name} has safe point {known}, but region {region_id} has {safe_point}")
        self._steps += 1
        if self._steps % CHECK_STEPS == 0:
            self.check(node)

    def check(self, node: StoreNode) -> None:
        """Check the index and the byte samples of a store that runs."""
        for problem in disagreements(node.store) if node.store is not None else ():
            raise Violation(f"the index of {node.name} {problem}")
        for problem in sample_errors(node.store) if node.store is not None else ():
            raise Violation(f"{node.name}: {problem}")


def disagreements(store: Store) -> Iterator[str]:
    """The rows that the index lacks, and those of long TTLs that it should have dropped."""
    engine, safe_point = store.engine, load_safe_point(store.engine)
    listed = {parse_row_key(key): key for key, _ in engine.scan(CF_META, CHANGES_PREFIX, EXPIRIES_PREFIX)}
    garbage = {key: ts for (key, ts, _), row_key in sorted(listed.items()) if engine.get(CF_META, row_key)}
    raw = {raw_key_of(key) for key, _ in engine.scan(CF_META, EXPIRIES_PREFIX, INDEX_END)}
    for peer in filter(has_rows, store.peers.values()):
        for start, end in outside(peer.region.start_key, peer.region.end_key or END, store.index.missing):
            for key, ts, start_ts in _expected(engine, start, end):
                if ts > safe_point and not listed.get((key, ts, start_ts), b"").startswith(period_key(ts)):
                    yield f"lacks {rows.decode_key(key)!r} at {ts} (start {start_ts}, safe point {safe_point})"
            for key, ts in _replaced(engine, start, end):
                if ts > max(safe_point, garbage.get(key, 0)):
                    yield f"does not lead to the garbage that {rows.decode_key(key)!r} has from {ts} on"
            yield from (f"lacks the raw key {key!r}" for key, _ in engine.scan(CF_EXPIRY, start, end) if key not in raw)
    is_clean = not (store.index.cleanup.stale or store.index.cleanup.pruning or store.index.protected)
    if is_clean and all(map(has_rows, store.peers.values())):
        is_applying = any(peer.applied_index < peer.last_index for peer in store.peers.values())
        for key, ts, start_ts in () if is_applying else listed:
            is_long = key.startswith(LONG_TTL_PREFIX) and not start_ts
            if is_long and ts >> LOGICAL_BITS != rows.expiry_of(engine.get("txn-latest", key)):
                yield f"keeps an expiry that {rows.decode_key(key)!r} no longer has"


def _replaced(engine: Reader, start: bytes, end: bytes) -> Iterator[tuple[bytes, int]]:
    """The keys that have older versions, with the commit timestamp of their newest one."""
    history = engine.scan("txn-history", start, end)
    aged = {key[: -rows.SUFFIX_BYTES] for key, row in history if rows.is_version_key(key) and row[0] != rows.LOCK}
    for key, row in engine.scan("txn-latest", start, end):
        if key in aged:
            yield key, rows.decode_version(row).commit_ts


def _expected(engine: Reader, start: bytes, end: bytes) -> Iterator[tuple[bytes, int, int]]:
    """Key, timestamp and start timestamp of all that watches or garbage collection must find in a range."""
    versions = list(engine.scan("txn-latest", start, end))
    replaced_ts = dict.fromkeys((key for key, _ in versions), MAX_TS)
    for key, row in engine.scan("txn-history", start, end):
        if rows.is_rollback_key(key):
            yield key[: -rows.SUFFIX_BYTES], rows.parse_history_key(key).ts + 1, MAX_TS
        elif rows.is_version_key(key):
            versions.append((key[: -rows.SUFFIX_BYTES], row))
    for key, row in versions:
        version = rows.decode_version(row)
        yield key, version.commit_ts, MAX_TS if version.kind == rows.LOCK else version.start_ts
        if 0 < (expiry_ts := rows.expiry_of(row) << LOGICAL_BITS) <= replaced_ts.get(key, 0):
            yield key, expiry_ts, 0
        if version.kind != rows.LOCK:
            replaced_ts[key] = version.commit_ts


class LongTtlClient:
    """Writes values that will not expire during the run, and replaces and deletes them."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster, self._rng = cluster, cluster.world.rng("long ttls")
        self._core = TxnCore(Core(ClientOptions(), lambda: cluster.world.now_us // MS, self._rng))
        self._core.small_range_keys = 0
        self._driver = TxnDriver(cluster, "ttl", self._core)

    def start(self, result: Any = None) -> None:
        """Make calls until the faults end."""
        if isinstance(result, Exception) and not isinstance(result, ClientError):
            raise result
        self._cluster.world.after(self._rng.randrange(600) * MS, self._call)

    def _call(self) -> None:
        prefix = LONG_TTL_PREFIX + b"%d" % self._rng.randrange(4)
        pairs = {prefix + b"%d" % number: b"v" for number in self._rng.sample(range(6), 4)}
        calls = [
            lambda txn: txn.put_many(pairs, LONG_TTL_S),
            lambda txn: txn.delete_range(None, None, prefix),
            lambda txn: txn.delete_many(list(pairs)),
        ]
        if not self._cluster.is_healing:
            self._driver.start(once(self._core, self._rng.choices(calls, (4, 3, 1))[0], 4), self.start)
