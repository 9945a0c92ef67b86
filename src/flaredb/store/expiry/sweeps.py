"""Deletes expired rows from the disk, through the log of their region. Reads have not shown them since they expired.

At intervals of StoreConfig.sweep_interval_ms a store takes the expiries that are due from its index, and
proposes the deletion of those rows in the regions that it leads. A write that meanwhile gives such a key a new value
comes earlier in the log, so the deletion does nothing (writes/rows.py). Every replica puts a key back into the index
for as long as its expired row exists, so none is forgotten if a proposal fails or the leader changes.

A watch hears of an expiry by its deletion. So a store that leads a watched region looks ten times as often.
See docs/design/mvcc.md#index.
"""

from contextlib import suppress

from flaredb.engine.base import CF_EXPIRY, BadBlock, Engine, TooManyDeleted
from flaredb.model.commands import DROP_EXPIRED, EXPIRY, Request, Write
from flaredb.model.ids import RegionId
from flaredb.store.expiry.rows import encode_expiry
from flaredb.store.health.damage import report_damage
from flaredb.store.index.change_index import raw_key_of
from flaredb.store.intake import take_request
from flaredb.store.reads.engine_view import DELETED_MAX
from flaredb.store.scans import Job, Work, has_rows, is_congested
from flaredb.store.state import StoreState

SLICE_ROWS = 256
SLICE_REGIONS = 8

RETRY_MS = 10_000
"""When a replica looks at an expired row again. That is sooner while its region has no leader, or is watched."""

WATCHED_HASTE = 10
"""So many times shorter is the interval for watched regions."""


class Sweeps(Job):
    """The job that deletes expired rows."""

    grows_with = EXPIRY

    def __init__(self, engine: Engine, next_poll_ms: int) -> None:
        self._engine = engine
        self._next_poll_ms, self._next_watched_poll_ms = next_poll_ms, 0
        self._until_ms = 0
        """Up to which time the sweep under way reads the index; 0: there is none."""
        self._kept_until = b""
        """On a full disk, the sweep leaves the index as it is, and goes on from this row."""
        self._is_watched = False
        self._proposed: list[RegionId] = []
        """The regions in which the last slice has found expired rows."""
        self._emptied: set[RegionId] = set()
        """The regions in which this sweep has found that a row is gone. They may have no other that expires."""

    def poll(self, store: StoreState) -> bool:
        """See Job."""
        if not self._until_ms and store.now_ms >= self._next_watched_poll_ms:
            interval_ms = store.config.sweep_interval_ms
            self._next_watched_poll_ms = store.now_ms + interval_ms // WATCHED_HASTE
            self._is_watched = any(
                peer.history is not None and peer.stats.has_expiring and peer.is_leader for peer in store.peers.values()
            )
            if (self._is_watched or store.now_ms >= self._next_poll_ms) and store.time.is_known:
                self._next_poll_ms = store.now_ms + interval_ms
                try:
                    self._until_ms = store.wall_ms if store.index.due_expiries(store.wall_ms, 1) else 0
                except BadBlock as error:
                    report_damage(store, str(error))
        return self._until_ms > 0

    def give_up(self) -> None:
        """See Job."""
        self._until_ms, self._kept_until = 0, b""

    def is_blocked(self, store: StoreState) -> bool:
        """See Job."""
        return is_congested(store, self._proposed)

    def urgent_slices(self, _store: StoreState, /) -> int:
        """See Job."""
        return int(self._is_watched)

    def run_slice(self, store: StoreState) -> Work:
        """See Job."""
        index = store.index
        due = index.due_expiries(self._until_ms, SLICE_ROWS, self._kept_until)
        keys = [raw_key_of(row_key) for row_key in due]
        batch, now = self._engine.batch(), encode_expiry(self._until_ms)
        expired: dict[RegionId, list[bytes]] = {}
        arriving: list[bytes] = []
        count = 0
        for key, expiry in zip(keys, self._engine.multi_get(CF_EXPIRY, keys), strict=True):
            if expiry is None and any(start <= key < end for start, end in index.protected):
                arriving.append(key)
            elif (region := store.region_map.find(key)) is not None:
                if expiry is None:
                    self._emptied.add(region.id)
                elif expiry <= now:
                    if region.id not in expired and len(expired) == SLICE_REGIONS:
                        break
                    expired.setdefault(region.id, []).append(key)
            count += 1
        if count and (self._kept_until or store.space.is_full):
            self._kept_until = due[count - 1] + b"\x00"
        elif count:
            index.drop_expiries(due[count - 1] + b"\x00", batch)
            for key in arriving:
                index.note_expiry(key, max(store.wall_ms, self._until_ms) + RETRY_MS, batch)
            for region_id, some in expired.items():
                peer = store.peers[region_id]
                retry_ms = RETRY_MS if peer.leader_id and peer.history is None else RETRY_MS // WATCHED_HASTE
                for key in some:
                    index.note_expiry(key, max(store.wall_ms, self._until_ms) + retry_ms, batch)
            self._engine.write(batch)
        if count == len(due) < SLICE_ROWS:
            for region_id in sorted(self._emptied)[:SLICE_REGIONS]:
                self._emptied.remove(region_id)
                self._note_if_none_expires(store, region_id)
            if not self._emptied:
                self._until_ms, self._kept_until = 0, b""
        self._proposed = [region_id for region_id in expired if store.peers[region_id].is_leader]
        for region_id in self._proposed:
            _drop(store, region_id, expired[region_id])
        has_followers = any(len(store.peers[region_id].region.peers) > 1 for region_id in self._proposed)
        return Work(count, sum(map(len, keys)), sum(len(expired[at]) for at in self._proposed), has_followers, count)

    def _note_if_none_expires(self, store: StoreState, region_id: RegionId) -> None:
        peer = store.peers.get(region_id)
        if peer is None or not has_rows(peer) or not peer.stats.has_expiring:
            return
        start, end = peer.region.start_key, peer.region.end_key or None
        with suppress(TooManyDeleted):
            if not list(self._engine.scan(CF_EXPIRY, start, end, limit=1, deleted_max=DELETED_MAX)):
                peer.stats.nothing_expires()


def _drop(store: StoreState, region_id: RegionId, keys: list[bytes]) -> None:
    peer = store.peers[region_id]
    command = Write([(DROP_EXPIRED, 0, key) for key in keys], sum(map(len, keys)))
    take_request(store, Request(None, command, region_id, peer.region.epoch.version, peer.meta.id, store.store_id))
