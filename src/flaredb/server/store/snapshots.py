"""Snapshots in a store process: their files, sending, receiving, and deleting leftovers."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from flaredb.model.ids import ClusterId, RegionId, StoreId
from flaredb.model.space import TOO_FULL
from flaredb.rpc.background import Background
from flaredb.security.tls import Tls
from flaredb.server.observe.logs import log_event
from flaredb.server.observe.peer_counters import SnapshotCounters
from flaredb.server.peers.snapshot_files import UNUSED_SECONDS_MAX, DiskSnapshotFiles
from flaredb.server.peers.snapshot_limits import Pace, SnapshotLimits
from flaredb.server.peers.snapshot_receiver import SnapshotReceiver, check_rows
from flaredb.server.peers.snapshot_sender import SnapshotSender
from flaredb.server.settings.settings import StoreSettings
from flaredb.store.messages import Input
from flaredb.store.snapshots.aborts import reason_to_abort
from flaredb.store.store import Store
from flaredb.store.writes.full_disks import refusal_of_snapshot

SNAPSHOT_DIRECTORY = "snap"
"""Name of the directory in the data directory."""

SWEEP_SECONDS = 60.0

log = logging.getLogger(__name__)


class StoreSnapshots:
    """Owns the snapshot files, the sender and the receiver. Call ``connect`` once before using the last two.

    Errors of the constructor: OSError if the directory cannot be made or swept.
    """

    def __init__(self, data_dir: str, limits: SnapshotLimits, counters: SnapshotCounters) -> None:
        self.files = DiskSnapshotFiles(Path(data_dir) / SNAPSHOT_DIRECTORY)
        self._limits = limits
        self._counters = counters
        self._background = Background(log)

    def connect(
        self,
        cluster_id: ClusterId,
        store_id: StoreId,
        store: Store,
        submit: Callable[[Input], None],
        resolve: Callable[[StoreId], Awaitable[str]],
        tls: Tls,
    ) -> None:
        """Connect to the store core, and delete snapshot files that it does not use."""
        self._store = store
        refusal = store.snapshot_refusal
        pace = Pace(self._limits.bytes_per_second)
        why_abort = partial(reason_to_abort, store)
        self.sender = SnapshotSender(
            cluster_id, store_id, resolve, submit, self._limits, pace, self._counters, tls, why_abort
        )
        self.receiver = SnapshotReceiver(
            store_id,
            self.files,
            submit,
            refusal,
            self._limits,
            pace,
            self._counters,
            check_rows,
            lambda: store.applying_snapshots,
            self._make_room,
        )
        self._sweep(0.0)
        self._background.keep_up("sweeping snapshot files", self._keep_sweeping)

    async def stop(self) -> None:
        """Abort all transfers."""
        if self._background:
            await self._background.stop()
            await asyncio.gather(self.sender.stop(), self.receiver.stop())

    def _make_room(self, region_id: RegionId, size_bytes: int, coming_bytes: int) -> str | None:
        store = self._store
        # A snapshot needs room for two copies. A head start has written a part of one.
        written_bytes = store.installer.head_start.written_bytes(region_id)
        coming_bytes = max(coming_bytes + store.installing_bytes - written_bytes // 2, -size_bytes)
        refusal = refusal_of_snapshot(store, region_id, size_bytes, coming_bytes)
        if refusal is None and not store.engine.make_room(2 * (size_bytes + coming_bytes)):
            return f"the disk {TOO_FULL} of {size_bytes} bytes"
        return refusal

    async def _keep_sweeping(self) -> None:
        while True:
            await asyncio.sleep(SWEEP_SECONDS)
            with suppress(OSError):
                self._sweep(UNUSED_SECONDS_MAX)

    def _sweep(self, unused_seconds: float) -> None:
        for name in self.files.sweep(self._store.snapshot_names, unused_seconds):
            log_event(log, logging.INFO, "a left-over snapshot file was deleted", file=name)


def snapshot_limits(settings: StoreSettings) -> SnapshotLimits:
    """Read the limits from the settings."""
    server = settings.server
    return SnapshotLimits(
        sending_max=server.concurrent_send_snap_limit,
        receiving_max=server.concurrent_recv_snap_limit,
        bytes_per_second=server.snap_io_max_bytes_per_sec_bytes,
    )
