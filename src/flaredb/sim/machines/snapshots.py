"""Faults of snapshots on their way: small chunks, connections that break after any of them, and torn partial files."""

from collections.abc import Iterable, Iterator
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from flaredb.server.peers import snapshot_sender
from flaredb.server.peers.frame_stream import FrameStream
from flaredb.server.peers.snapshot_files import UNFINISHED
from flaredb.server.peers.snapshot_limits import SnapshotLimits
from flaredb.server.store import node
from flaredb.sim.world import MS, Patch
from flaredb.wire.snapshots import decode_chunk, encode_chunk

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

ROWS_PER_CHUNK = 8
BATCH_BYTES = 1_000
"""Small, so that even a snapshot with few rows has several chunks and batches."""

BREAK_CHANCE = 0.03
"""Of a connection at each write, until the cluster heals."""

RESUME_PAUSE_MS = 100
LIMITS = SnapshotLimits(resume_bytes_min=1, resume_pause_ms=RESUME_PAUSE_MS, resume_timeout_ms=10_000)


class SmallChunks:
    """Wraps the source of a snapshot, and cuts its chunks into smaller ones with the same rows."""

    def __init__(self, source: Any) -> None:
        self._source = source

    def __getattr__(self, name: str) -> Any:
        return getattr(self._source, name)

    def chunks(self) -> Iterator[bytes]:
        """As the source's."""
        for chunk in self._source.chunks():
            cf, rows = decode_chunk(chunk)
            for at in range(0, len(rows), ROWS_PER_CHUNK):
                yield encode_chunk(cf, rows[at : at + ROWS_PER_CHUNK])


class _BreakingStream(FrameStream):
    def __init__(self, cluster: SimCluster, rng: Random, **options: Any) -> None:
        super().__init__(**options)
        self._cluster, self._rng = cluster, rng

    async def write(self, parts: Iterable[bytes | memoryview]) -> None:
        await super().write(parts)
        if self._transport is not None and not self._cluster.is_healing and self._rng.random() < BREAK_CHANCE:
            receiver = self._transport.get_extra_info("peername")[0]
            self._cluster.world.trace(receiver, "interrupted")
            self._cluster.world.after(RESUME_PAUSE_MS * MS // 2, lambda: self._tear(receiver))
            self.abort()

    def _tear(self, name: str) -> None:
        """Cut a partial file short, as a loss of power does, or damage one of its bytes."""
        receiver = next((each for each in self._cluster.stores if each.name == name), None)
        if receiver is None or receiver.store is None or self._rng.random() < 0.5:
            return
        for path in receiver.disk.snapshot_files(f"*{UNFINISHED}"):
            if path not in receiver.server._snapshots.files._writing and (data := bytearray(path.read_bytes())):
                at = self._rng.randrange(len(data))
                data[at] ^= 1
                path.write_bytes(data[: self._rng.choice((at, len(data)))])


def patches(cluster: SimCluster) -> list[Patch]:
    """What the senders and receivers of snapshots get in a run."""
    return [
        (snapshot_sender, "BATCH_BYTES", BATCH_BYTES),
        (snapshot_sender, "FrameStream", partial(_BreakingStream, cluster, cluster.world.rng("snapshots"))),
        (node, "snapshot_limits", lambda _settings: LIMITS),
    ]
