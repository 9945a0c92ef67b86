"""Snapshots for other replicas: prepared when Raft asks for one, then read by the thread that sends them.

A snapshot is the state of the engine at one moment. The region, its applied index and the term of that index are read
from the engine at the same moment, so they fit the rows, whatever the running step has staged. Preparing a snapshot is
cheap, because its rows are read while it is sent. The number of snapshots is limited, because each pins memory and
files.
"""

from collections.abc import Iterator
from itertools import chain

from flaredb.engine.base import CF_META, CF_RAFT, Engine, RangeReader, Reader
from flaredb.model.commands import DATA_CFS
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.keys import (
    apply_state_key,
    gaps_key,
    history_range,
    history_state_key,
    install_key,
    log_key,
    range_records_key,
    region_state_key,
)
from flaredb.model.region import Region
from flaredb.raft import ConfState, Snapshot, SnapshotMetadata
from flaredb.store.config import StoreConfig
from flaredb.store.replication.roles import conf_state_of
from flaredb.store.txn.range_records import FRAGMENTED
from flaredb.store.txn.safe_point import load_safe_point
from flaredb.wire.records import load_record
from flaredb.wire.snapshots import CHUNK_ROWS_BYTES, FRAGMENT_ROWS, HISTORY_ROWS, RANGE_RECORD_ROWS, encode_chunk
from flaredb.wire.states import ApplyState, decode_log_entry, decode_region, encode_snapshot_region

PAGE_ROWS_MAX = 128
"""Rows taken from the engine at a time; fewer where they are large, so that a page holds about one chunk."""

_FIRST_PAGE_ROWS = 4

_Key = tuple[RegionId, int]
"""The region, and the peer that receives the snapshot."""


class RegionSnapshot:
    """Implements messages.SnapshotSource."""

    __slots__ = ("_history", "_reader", "_records_cf", "size_bytes")

    def __init__(
        self, reader: RangeReader, history: RangeReader | None, size_bytes: int, range_records: bytes | None = None
    ) -> None:
        """``history``: reads what is recorded for watches and the range records, if the region has either.
        ``range_records``: their record."""
        self._records_cf = (
            HISTORY_ROWS
            if range_records is None
            else FRAGMENT_ROWS
            if range_records == FRAGMENTED
            else RANGE_RECORD_ROWS
        )
        self._reader = reader
        self._history = history
        self.size_bytes = size_bytes

    def chunks(self) -> Iterator[bytes]:
        """The rows, column family by column family, in key order; then the history."""
        for cf, name in enumerate(DATA_CFS):
            yield from _chunks_of(self._reader, name, cf)
        if self._history is not None:
            yield from _chunks_of(self._history, CF_RAFT, self._records_cf)

    def close(self) -> None:
        """Release the engine's snapshot."""
        self._reader.close()
        if self._history is not None:
            self._history.close()


def _chunks_of(reader: RangeReader, name: str, cf: int) -> Iterator[bytes]:
    """The chunks of one column family. Small rows are taken by the page: to look at each costs as much as to read
    it."""
    rows: list[tuple[bytes, bytes]] = []
    size_bytes = 0
    for page, page_bytes in _pages(reader, name):
        if page_bytes <= CHUNK_ROWS_BYTES:
            rows += page
            size_bytes += page_bytes
            if size_bytes >= CHUNK_ROWS_BYTES:
                yield encode_chunk(cf, rows)
                rows, size_bytes = [], 0
            continue
        for key, value in page:
            rows.append((key, value))
            size_bytes += len(key) + len(value)
            if size_bytes >= CHUNK_ROWS_BYTES:
                yield encode_chunk(cf, rows)
                rows, size_bytes = [], 0
    if rows:
        yield encode_chunk(cf, rows)


def _pages(reader: RangeReader, cf: str) -> Iterator[tuple[list[tuple[bytes, bytes]], int]]:
    """Pages of rows, each with its size in bytes."""
    wanted = _FIRST_PAGE_ROWS
    while True:
        page = reader.take(cf, wanted)
        page_bytes = sum(map(len, chain.from_iterable(page)))
        yield page, page_bytes
        if len(page) < wanted:
            return
        fitting = len(page) * CHUNK_ROWS_BYTES // max(page_bytes, 1)
        wanted = max(min(fitting, PAGE_ROWS_MAX), 1)


class OutgoingSnapshots:
    """The snapshots that this store has prepared or is sending.

    Invariant: at most ``snapshots_sending_max`` are in ``_prepared`` and ``_sending`` together, one per replica.
    """

    __slots__ = ("_config", "_engine", "_prepared", "_retry_at_ms", "_sending", "now_ms", "sizes")

    def __init__(self, config: StoreConfig, engine: Engine) -> None:
        self._config = config
        self._engine = engine
        self._prepared: dict[_Key, tuple[RegionSnapshot, Region]] = {}
        self._sending: dict[_Key, Region] = {}
        """With the region as its snapshot has it."""
        self._retry_at_ms: dict[_Key, int] = {}
        self.now_ms = 0
        self.sizes: dict[RegionId, int] = {}
        """Estimated bytes per region, set by the store. The receiver makes room for that much."""

    @property
    def count(self) -> int:
        """Number of snapshots that are prepared or being sent."""
        return len(self._prepared) + len(self._sending)

    def prepare(self, region_id: RegionId, request_index: int, to: int) -> Snapshot | None:
        """Prepare the snapshot that Raft asks for; ``start_sending`` returns its rows. None: not possible now."""
        key = (region_id, to)
        if self.count >= self._config.snapshots_sending_max or key in self._prepared or key in self._sending:
            return None
        if self.now_ms < self._retry_at_ms.get(key, 0):
            return None
        made = _describe(self._engine, region_id)
        if made is None or made[1].index < request_index:
            return None
        region, metadata = made
        reader = self._engine.range_reader(region.start_key, region.end_key or None)
        records = self._engine.multi_get(
            CF_RAFT, [key(region_id) for key in (history_state_key, gaps_key, range_records_key)]
        )
        history = self._engine.range_reader(*history_range(region_id)) if any(records) else None
        self._prepared[key] = RegionSnapshot(reader, history, self.sizes.get(region_id, 0), records[-1]), region
        return Snapshot(encode_snapshot_region(region, load_safe_point(self._engine)), metadata)

    def start_sending(self, region_id: RegionId, to: int) -> RegionSnapshot | None:
        """The rows for a MsgSnapshot that is about to be sent, or None if they are gone. ``finished`` must follow."""
        key = (region_id, to)
        if key not in self._prepared:
            return None
        source, self._sending[key] = self._prepared.pop(key)
        return source

    def brings(self, region: Region, store_id: StoreId) -> bool:
        """True if a snapshot from before the split that made this region is on its way to that store."""
        return any(
            sent.id != region.id
            and sent.overlaps(region)
            and any(peer.id == to and peer.store_id == store_id for peer in sent.peers)
            for (_, to), sent in self._sending.items()
        )

    def finished(self, region_id: RegionId, to: int, succeeded: bool) -> None:
        """Note that a snapshot was sent, or that sending it failed. After a failure the next one has to wait."""
        key = (region_id, to)
        self._sending.pop(key, None)
        if succeeded:
            self._retry_at_ms.pop(key, None)
        else:
            self._retry_at_ms[key] = self.now_ms + self._config.snapshot_retry_ms

    def forget(self, region_id: RegionId) -> None:
        """Release the prepared snapshots of a region that is no longer on this store."""
        for key in [key for key in self._prepared if key[0] == region_id]:
            self._prepared.pop(key)[0].close()
        for key in [key for key in self._retry_at_ms if key[0] == region_id]:
            del self._retry_at_ms[key]
        self.sizes.pop(region_id, None)

    def close(self) -> None:
        """Release the snapshots that are not being sent."""
        for source, _ in self._prepared.values():
            source.close()
        self._prepared.clear()


def _describe(engine: Reader, region_id: RegionId) -> tuple[Region, SnapshotMetadata] | None:
    """The region and its applied position in the engine; None if not all of its rows are there."""
    region_data = engine.get(CF_META, region_state_key(region_id))
    apply_data = engine.get(CF_RAFT, apply_state_key(region_id))
    if region_data is None or apply_data is None or engine.get(CF_META, install_key(region_id)) is not None:
        return None
    region, state = decode_region(region_data), load_record(apply_data, ApplyState)
    term = _term_at(engine, region_id, state)
    if term is None:
        return None
    conf_state: ConfState = conf_state_of(region)
    return region, SnapshotMetadata(conf_state, state.applied_index, term)


def _term_at(engine: Reader, region_id: RegionId, state: ApplyState) -> int | None:
    if state.applied_index == state.truncated_index:
        return state.truncated_term
    entry = engine.get(CF_RAFT, log_key(region_id, state.applied_index))
    return decode_log_entry(state.applied_index, entry).term if entry is not None else None
