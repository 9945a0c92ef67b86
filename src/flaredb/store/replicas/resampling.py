"""Loads the byte samples at a start, and reads the regions whose sample is missing, too coarse or inherited.

A sample is missing after an earlier release has changed the region. It is too coarse once the region has only a small
part of the rows that it was made for. Writes keep it current while the region is read, so that needs no snapshot, and
goes on after a restart. Leaders and followers do the same, and neither has to be awake (docs/design/regions.md).
"""

from collections import defaultdict
from collections.abc import Iterable

from flaredb.engine.base import CF_META, CF_RAFT, BadBlock, WriteBatch
from flaredb.model.commands import DATA_CFS
from flaredb.model.ids import RegionId
from flaredb.model.keys import SAMPLES_END, SAMPLES_PREFIX, apply_state_key, sample_key
from flaredb.store.health.damage import report_damage
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.replicas.byte_sample import ROW_WEIGHT, ByteSample
from flaredb.store.replicas.peer import Peer
from flaredb.store.scan_queue import Scan
from flaredb.store.scans import RegionJob, Work, has_rows
from flaredb.store.state import StoreState
from flaredb.txn.garbage import read_rows
from flaredb.txn.view import View
from flaredb.wire.records import StateCorrupted, dump_record, load_record
from flaredb.wire.states import ApplyState

SLICE_ROWS = 512


def load_samples(store: StoreState) -> None:
    """Give each replica its size, and delete the sampled rows that none vouches for. Pre: they were just loaded."""
    peers, batch = [peer for peer in store.awake.values() if has_rows(peer)], store.engine.batch()
    samples = {peer.region.id: sample for peer in peers if (sample := ByteSample.stored_in(peer.storage.apply_state))}
    if any(sample.step < ROW_WEIGHT for sample in samples.values()):
        raise StateCorrupted("the sample of a region has an impossible step")
    damage = ""
    try:
        for cf in range(len(DATA_CFS)):
            _load_family(store, cf, samples, batch)
    except BadBlock as error:
        samples, damage = {}, str(error)
        batch.delete_range(CF_META, SAMPLES_PREFIX, SAMPLES_END)
    for peer in peers:
        state, sample = peer.storage.apply_state, samples.get(peer.region.id)
        if sample is not None and state.size and any(state.size[:2]) and not sample.row_sizes:
            sample = None  # 0.9 has deleted its rows at a start, and has then left the region alone
        peer.stats.load(store.engine, peer.region, state.size, sample)
        if damage:
            peer.stats.sample.describe(state)
            peer.storage.set_apply_state(batch)
    if damage:
        report_damage(store, damage)
    if len(batch):
        store.engine.write(batch)


def _load_family(store: StoreState, cf: int, samples: dict[RegionId, ByteSample], batch: WriteBatch) -> None:
    """Outdated rows are deleted by the run, which fits on a full disk."""
    found: defaultdict[RegionId, dict[bytes, int]] = defaultdict(dict)
    start, end = sample_key(cf, b""), sample_key(cf + 1, b"")
    region = outdated_from = None
    for row_key, size in store.engine.scan(CF_META, start, end):
        key = row_key[len(start) :]
        if region is None or not region.contains(key):
            region = store.region_map.find(key)
        if region is None or region.id not in samples:
            outdated_from = outdated_from or row_key
            continue
        if len(size) != 4:
            raise StateCorrupted(f"a size in the sample of region {region.id} has {len(size)} bytes")
        found[region.id][key] = int.from_bytes(size, "big")
        if outdated_from:
            batch.delete_range(CF_META, outdated_from, row_key)
            outdated_from = None
    if outdated_from:
        batch.delete_range(CF_META, outdated_from, end)
    for region_id, sizes in found.items():
        samples[region_id].extend(cf, sizes)


class Resampling(RegionJob[Scan]):
    """The job that keeps samples between too coarse and too large, and tells PD of sizes that have changed much."""

    def _queue_due(self, store: StoreState) -> None:
        self.add(store, store.peers.values())
        for peer in store.peers.values():
            if peer.is_leader and 5 * max(peer.stats.size_bytes, 1) < 4 * peer.reports.size_bytes:
                store.report(peer)

    def add(self, store: StoreState, peers: Iterable[Peer | Hibernated]) -> None:
        """Queue the replicas that need it. Leaders that doubt their sizes come first, because PD goes by those."""
        limits, now_ms = store.sample_limits, store.now_ms
        for peer in () if store.space.is_full else peers:
            is_due = peer.stats.wants_reading(limits, now_ms) or peer.stats.sample.is_excessive(limits)
            if is_due and peer.region.id not in self.queue and has_rows(peer):
                self.queue[peer.region.id] = Scan()
            if is_due and peer.region.id in self.queue and peer.is_leader and peer.stats.doubts_size(limits, now_ms):
                self.queue.move_to_end(peer.region.id, last=False)

    def _read(self, store: StoreState, peer: Peer | Hibernated, scan: Scan, _start: bytes, _end: bytes) -> Work:
        sample, work = peer.stats.sample, Work()
        if not store.space.is_full:
            is_doubted = peer.stats.doubts_size(store.sample_limits, store.now_ms)
            if is_doubted or sample.cursor is not None:
                work = sample_slice(store, self._view, peer, refines=is_doubted)
            else:  # the store has more regions now
                _save(store, peer, _apply_state(store, peer), store.engine.batch())
                work = Work(store.sample_limits.slots)
        if store.space.is_full or sample.cursor is None:
            scan.advance(None)
        return work

    def _finish(self, store: StoreState, region_id: RegionId, scan: Scan) -> None:
        if scan.ranges and region_id in store.peers:
            store.peers[region_id].stats.pause_reading(store.now_ms, has_failed=True)


def sample_slice(store: StoreState, view: View, peer: Peer | Hibernated, *, refines: bool) -> Work:
    """Read the next rows into a sample. ``refines``: a complete one begins again. Errors: TooManyDeleted, BadBlock."""
    sample, region, batch = peer.stats.sample, peer.region, store.engine.batch()
    begins = refines and sample.is_complete
    cf, start = (0, b"") if begins or sample.cursor is None else sample.cursor
    while True:
        start = max(start, region.start_key)
        is_behind = not region.contains(start)
        rows, is_all = ([], True) if is_behind else read_rows(view, DATA_CFS[cf], start, region.end_key, SLICE_ROWS)
        if rows or cf + 1 == len(DATA_CFS):
            break
        cf, start = cf + 1, b""
    state = _apply_state(store, peer)  # the last read that can fail
    if begins:
        sample.reopen()
    sample.add_read(cf, rows, batch)
    if is_all:
        sample.advance((cf + 1, b"") if cf + 1 < len(DATA_CFS) else None)
    else:
        sample.advance((cf, rows[-1][0] + b"\x00"))
    _save(store, peer, state, batch)
    if sample.cursor is None:
        _on_complete(store, peer)
    return Work(len(rows), sum(len(value) for _, value in rows))


def _on_complete(store: StoreState, peer: Peer | Hibernated) -> None:
    """A leader tells PD at once if the size differs much from what PD knows."""
    peer.stats.pause_reading(store.now_ms, has_failed=False)
    sizes, limits = (peer.stats.size_bytes, peer.reports.size_bytes), store.split_checks.limits
    if peer.is_leader and 5 * min(sizes) < 4 * max(sizes):
        store.report(peer)
    if limits.region_split_size_bytes and limits.is_reached(peer.stats.size_bytes, peer.stats.keys):
        peer.stats.allow_check(limits.region_split_size_bytes)
        if peer.is_leader:
            store.hibernation.wake_soon(peer.region.id)


def _apply_state(store: StoreState, replica: Peer | Hibernated) -> ApplyState:
    if peer := replica.kept if isinstance(replica, Hibernated) else replica:
        return peer.storage.apply_state
    return load_record(store.engine.get(CF_RAFT, apply_state_key(replica.region.id)) or b"", ApplyState)


def _save(store: StoreState, replica: Peer | Hibernated, state: ApplyState, batch: WriteBatch) -> None:
    """Write a sample that has changed without an entry being applied. Pre: the step's batch is written."""
    replica.stats.sample.trim(store.sample_limits, batch)
    replica.stats.sample.describe(state)
    batch.put(CF_RAFT, apply_state_key(replica.region.id), dump_record(state))
    store.engine.write(batch)
