"""Installs received snapshots in steps, so that an installation can be finished after a crash at any point.

    1  Write one batch, and sync it before Raft is told: the region's metadata, Raft states and log as of the snapshot,
       the deletion of the old and the new range, and a mark with the name of the received file.
    2  Write the file's rows, a slice per step. The replica follows its log meanwhile but applies and serves nothing.
       Small snapshots are written in batches; large ones become table files, which the engine loads a few at a time.
       Most of those files are usually there already (head_start.py).
    3  Write one batch that removes the mark and has the byte sample. Delete the file once that is synced.
    4  Apply what was committed meanwhile. Only then may the replica be promoted, or lead (filling.py).

A store that finds a mark on disk when it starts deletes the range and continues at 2: the file exists until 3 is
synced.

If the file is damaged or lost, the replica keeps its vote and its log, applies and serves nothing, and asks its leader
for another snapshot. A bad file delays one replica and never stops the process.
"""

from collections import deque
from contextlib import suppress

from flaredb.engine.base import CF_META, BadBlock, BulkLoad, Engine, TooManyDeleted, WriteBatch
from flaredb.model.commands import DATA_CFS
from flaredb.model.ids import RegionId
from flaredb.model.keys import INSTALLS_END, INSTALLS_START, install_key
from flaredb.model.region import Region
from flaredb.raft import RequestSnapshotDropped, Snapshot
from flaredb.store.config import StoreConfig
from flaredb.store.messages import ReceivedSnapshot, SnapshotFiles
from flaredb.store.reads.engine_view import DELETED_MAX
from flaredb.store.replicas.bootstrap import write_region
from flaredb.store.replicas.peer import Install, Peer
from flaredb.store.rows import wipe_range
from flaredb.store.snapshots.head_start import BUFFERED_BYTES_MAX, HeadStart
from flaredb.store.snapshots.rows import RowsParts, SnapshotRows
from flaredb.store.txn.safe_point import stage_safe_point
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.states import decode_install, decode_region, decode_snapshot_safe_point, encode_install

INGEST_BYTES = 64 << 20
"""Table files are taken in so many bytes of rows at a time. The engine blocks for some milliseconds for each file."""

FLUSH_WAIT_MS_MAX = 10_000
"""How long the last table files wait for a flush that is under way. To take them in sooner would block."""


@dataclass(frozen=True, slots=True)
class InstallBegun:
    """A snapshot whose first batch is staged. outcomes.py updates the state in memory accordingly."""

    peer: Peer
    before: Region
    """The region as in the region map; without peers if it is not there."""

    after: Region
    replaced: tuple[Peer, ...]
    """Replicas of merged regions whose range the snapshot has. They are destroyed in the same batch."""


@dataclass(slots=True)
class Filling:
    """A replica that cannot serve yet, and what its leader knows of that (filling.py)."""

    until_index: int = 0
    """What was committed while its rows were written."""

    told: tuple[int, int] = (0, 0)
    """Term and leader of the last notice."""

    told_ms: int = 0

    def claim_notice(self, leadership: tuple[int, int], now_ms: int, interval_ms: int) -> bool:
        """True if a notice is due, which then counts as sent."""
        if leadership == self.told and now_ms < self.told_ms + interval_ms:
            return False
        self.told, self.told_ms = leadership, now_ms
        return True


def accept_snapshot(peer: Peer, file: ReceivedSnapshot, replaced: tuple[Peer, ...], files: SnapshotFiles) -> None:
    """Keep the rows of the snapshot that Raft has accepted until its Ready. An earlier one of this step is deleted."""
    if peer.received_snapshot is not None:
        files.discard(peer.received_snapshot.name)
    peer.received_snapshot, peer.replaced = file, replaced


def take_received(peer: Peer) -> ReceivedSnapshot:
    """Remove and return the rows of the snapshot whose first batch is written."""
    file, peer.received_snapshot = peer.received_snapshot, None
    assert file is not None, "begin_install needs its rows"
    return file


def await_snapshot(peer: Peer) -> None:
    """Let a replica that lacks rows apply and serve nothing, and ask its leader for a snapshot."""
    peer.install = Install(None)


def begin_install(peer: Peer, snapshot: Snapshot, engine: Engine, batch: WriteBatch) -> InstallBegun:
    """Stage step 1.

    Pre: no other region of this store overlaps the snapshot's (asserted when the region map takes it), except those of
    ``peer.replaced``, whose destruction is staged.
    """
    file = peer.received_snapshot
    assert file is not None, f"region {peer.region.id}: Raft hands out a snapshot whose rows are not here"
    before, after = peer.region, decode_region(snapshot.data)
    replaced, peer.replaced = peer.replaced, ()
    peer.storage.install(snapshot.metadata.index, snapshot.metadata.term, batch)
    if before.peers:
        wipe_range(before.start_key, before.end_key, batch)
        peer.parts.index.add_stale(before.start_key, before.end_key, batch)
    if before.peers or replaced or _has_rows(engine, after):
        wipe_range(after.start_key, after.end_key, batch)
        peer.parts.index.add_stale(after.start_key, after.end_key, batch)
    write_region(after, batch)
    stage_safe_point(peer.parts.read_times, decode_snapshot_safe_point(snapshot.data), batch)
    batch.put(CF_META, install_key(after.id), encode_install(file.name))
    peer.parts.index.add_missing([(after.start_key, after.end_key)], batch)  # until step 2 has indexed the rows
    peer.set_region(after)
    peer.jump_to(snapshot.metadata.index)
    return InstallBegun(peer, before, after, replaced)


def _has_rows(engine: Engine, region: Region) -> bool:
    """A new replica's range is mostly empty. Deleting it anyway would make the engine put the snapshot's files on top
    of all others, and compact them level by level."""
    start, end = region.start_key, region.end_key or None
    try:
        return any(
            list(engine.scan(cf, start, end, limit=1, keys_only=True, deleted_max=DELETED_MAX)) for cf in DATA_CFS
        )
    except TooManyDeleted, BadBlock:
        return True


class SnapshotInstaller:
    """Writes the rows of received snapshots, one replica at a time and a slice per step.

    ``finished`` has the names of files to delete once the next sync is done.
    """

    __slots__ = (
        "_ahead",
        "_config",
        "_engine",
        "_ingested_bytes",
        "_is_blocked",
        "_parts",
        "_queue",
        "_read_at_ms",
        "_rows",
        "fillings",
        "finished",
        "head_start",
    )

    def __init__(self, config: StoreConfig, engine: Engine, parts: RowsParts) -> None:
        self._config = config
        self._parts = parts
        self._engine = engine
        self._queue: deque[Peer] = deque()
        self._rows: SnapshotRows | None = None
        """Of the first replica in the queue, once it has begun."""
        self._ahead: dict[Peer, SnapshotRows] = {}
        """Of those that had a head start, and wait."""
        self._ingested_bytes = 0
        self._read_at_ms: int | None = None
        """When all rows of the first were in table files."""
        self._is_blocked = False
        """It waits for room on the disk, or for a flush."""
        self.head_start = HeadStart(config, engine, parts)
        self.finished: list[str] = []
        self.fillings: dict[RegionId, Filling] = {}

    def __len__(self) -> int:
        return len(self._queue)

    def has_work(self) -> bool:
        """True if the next step could go on."""
        if self._queue:
            return not self._is_blocked
        return self.head_start.file is not None and self.head_start.has_work()

    def start(self, peer: Peer, file: ReceivedSnapshot) -> None:
        """Queue a replica whose rows are in ``file``. An earlier file of the same replica is dropped."""
        self.drop(peer)
        rows = self.head_start.take(file)
        self.head_start.yield_index(peer.region)
        peer.install = Install(file) if rows is None else rows.install
        if rows is not None:
            self._ahead[peer] = rows
        self._queue.append(peer)
        self.fillings[peer.region.id] = Filling()

    def drop(self, peer: Peer) -> None:
        """Stop the installation of a replica, if there is one. Its file is deleted after the next sync."""
        if peer.install is None:
            return
        if peer.install.file is None:
            peer.install = None
            return
        if self._queue[0] is peer:
            self._let_go()
        if peer in self._ahead:
            self._ahead.pop(peer).abandon()
        self._queue.remove(peer)
        self.finished.append(peer.install.file.name)
        peer.install = None

    def take_finished(self) -> list[str]:
        """Remove and return the names of the files that are not needed after the next sync."""
        finished, self.finished = self.finished, []
        return finished

    def give_up(self) -> Peer:
        """Give up the current installation, because its file is damaged. The replica needs another snapshot.

        Pre: ``run_slice`` has just failed.
        """
        peer = self._queue[0]
        self.drop(peer)
        await_snapshot(peer)
        return peer

    def run_slice(self, now_ms: int, is_disk_full: bool = False) -> tuple[Peer, int] | None:
        """Write one slice. Returns the replica and the number of its rows if that was its last.

        Errors: StateCorrupted for a damaged file; call ``give_up`` then.
        """
        if not self._queue:
            return None
        peer = self._queue[0]
        install = peer.install
        assert install is not None, "a replica in the queue installs a snapshot"
        assert install.file is not None, "a replica without its file is not in the queue"
        self._is_blocked = not self._engine.make_room(min(install.file.size_bytes, BUFFERED_BYTES_MAX))
        if self._is_blocked:
            return None  # a write that fails would stop the store, and again after each start
        if self._rows is None:
            self._rows = self._ahead.pop(peer, None)
            if self._rows is None:
                is_large = install.file.size_bytes >= self._config.bulk_load_bytes_min
                load = self._engine.bulk_load() if is_large else None
                self._rows = SnapshotRows(peer.region, install, load, self._parts)
            elif self._rows.load is not None:
                self._rows.load.prepare()
        rows, batch = self._rows, self._engine.batch()
        if is_disk_full:  # only the rows have room reserved, so the backfill makes the index later
            rows.copy.abandon()
        done = rows.write_slice(self._config.install_slice_bytes, batch)
        if rows.load is not None:
            done = self._ingest(rows.load, install.size_bytes, done, now_ms)
        if done:
            batch.delete(CF_META, install_key(peer.region.id))
            rows.copy.finish(batch)
            rows.sample.stage(batch)
            rows.sample.describe(peer.storage.apply_state)
            peer.storage.set_apply_state(batch)
        if len(batch):
            self._engine.write(batch)
        if not done:
            return None
        peer.stats.reset(rows.sample, install.has_expiring)
        peer.stats.set_tracked(rows.copy.lists_garbage)
        peer.load_history()
        self.fillings[peer.region.id].until_index = peer.blocked_until
        self.drop(peer)
        return peer, install.keys

    def _ingest(self, load: BulkLoad, size_bytes: int, is_whole: bool, now_ms: int) -> bool:
        """Let the engine take in some table files if that is due. True once it has all rows of the snapshot."""
        if is_whole and self._read_at_ms is None:
            self._read_at_ms = now_ms
        if not is_whole and size_bytes < self._ingested_bytes + INGEST_BYTES:
            return False
        is_late = self._read_at_ms is not None and now_ms >= self._read_at_ms + FLUSH_WAIT_MS_MAX
        if not is_late and self._engine.pressure().unflushed_memtables:
            self._is_blocked = is_whole
            return False
        has_all = load.finish(INGEST_BYTES)
        self._ingested_bytes = size_bytes if has_all else self._ingested_bytes + INGEST_BYTES
        return is_whole and has_all

    def close(self) -> None:
        """Drop all installations. The marks on disk remain, so the next start continues them."""
        self._queue.clear()
        self.head_start.drop()
        self._let_go()
        while self._ahead:
            self._ahead.popitem()[1].abandon()

    def _let_go(self) -> None:
        if self._rows is not None:
            self._rows.abandon()
        self._rows = self._read_at_ms = None
        self._ingested_bytes, self._is_blocked = 0, False


def unfinished_installs(engine: Engine) -> dict[RegionId, str]:
    """Regions whose installation is not finished, with the name of the snapshot file. Errors: StateCorrupted."""
    rows = engine.scan(CF_META, INSTALLS_START, INSTALLS_END)
    return {RegionId(int.from_bytes(key[1:], "big")): decode_install(value) for key, value in rows}


def wipe_unfinished(peer: Peer, name: str, engine: Engine, files: SnapshotFiles) -> ReceivedSnapshot | None:
    """Delete the rows of an installation that a crash interrupted. Returns its file, or None if that is lost."""
    file = files.open(name)
    region = peer.region
    batch = engine.batch()
    wipe_range(region.start_key, region.end_key, batch)
    engine.write(batch)
    return file


def ask_again(peer: Peer) -> None:
    """Ask the leader, once it is known, for another snapshot. Raft repeats the request at every heartbeat."""
    if not peer.node.wants_snapshot:
        with suppress(RequestSnapshotDropped):
            peer.node.request_snapshot()
