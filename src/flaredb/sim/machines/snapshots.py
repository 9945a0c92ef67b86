"""Simulated transfer of snapshots between stores, and their files on the receiver.

The frames, the partial file and the decision where to resume are those of the server (wire/snapshot_stream.py,
wire/snapshot_file.py). Its connections, timeouts and directory are modelled.
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from typing import TYPE_CHECKING

from flaredb.model.ids import RegionId
from flaredb.sim.world import MS, SECOND, Action
from flaredb.store.messages import SendSnapshot, SnapshotReceived, SnapshotSent
from flaredb.store.snapshots.aborts import reason_to_abort
from flaredb.store.writes.full_disks import refusal_of_snapshot
from flaredb.wire.envelopes import RaftEnvelope
from flaredb.wire.frames import FrameError, decode_envelopes, encode_envelopes
from flaredb.wire.peer_stream import FRAME_HEAD_BYTES
from flaredb.wire.snapshot_file import IncomingChunks, read_chunks
from flaredb.wire.snapshot_stream import ChunkFrame, SentChunks, encode_end
from flaredb.wire.snapshots import RowsCheck, decode_chunk, encode_chunk
from flaredb.wire.states import decode_region

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster
    from flaredb.sim.machines.store_node import StoreNode

HEALING_US_MAX = 20 * SECOND
"""How long a slow transfer may go on after the faults have ended."""

RESUME_US_MAX = 10 * SECOND
"""How long a sender tries to reach a receiver again."""

RESUME_PAUSE_US = 100 * MS
CHECK_US = 500 * MS
BREAK_CHANCE = 0.2
"""Of a connection, beside the faults of the network and of its receiver."""

ROWS_PER_CHUNK = 8
"""Small, so that even a snapshot with few rows has several chunks."""


class KeptSnapshot:
    """Implements store.messages.ReceivedSnapshot."""

    __slots__ = ("_chunks", "name")

    def __init__(self, name: str, chunks: list[bytes]) -> None:
        self.name = name
        self._chunks = chunks

    @property
    def size_bytes(self) -> int:
        """Size of all chunks."""
        return sum(map(len, self._chunks))

    def chunks(self) -> Iterator[bytes]:
        """The chunks in order."""
        return iter(self._chunks)


class KeptSnapshots:
    """Implements store.messages.SnapshotFiles. Complete files survive all crashes of their store."""

    def __init__(self) -> None:
        self._files: dict[str, KeptSnapshot] = {}
        self._partial: dict[RegionId, tuple[object, BytesIO]] = {}
        self._count = 0

    def __len__(self) -> int:
        return len(self._files)

    def save(self, chunks: list[bytes]) -> KeptSnapshot:
        """Store a complete snapshot under a new name."""
        self._count += 1
        kept = KeptSnapshot(f"snapshot-{self._count}", chunks)
        self._files[kept.name] = kept
        return kept

    def partial(self, region_id: RegionId, transfer: object) -> BytesIO:
        """The partial file of a transfer. A new one replaces that of another transfer of the region."""
        if region_id not in self._partial or self._partial[region_id][0] is not transfer:
            self._partial[region_id] = transfer, BytesIO()
        return self._partial[region_id][1]

    def complete(self, region_id: RegionId) -> KeptSnapshot:
        """Store the region's partial file, which has its end, under a new name."""
        return self.save(list(read_chunks(self._partial.pop(region_id)[1])))

    def open(self, name: str) -> KeptSnapshot | None:
        """The snapshot with this name; None if there is none."""
        return self._files.get(name)

    def discard(self, name: str) -> None:
        """Delete the snapshot if it exists."""
        self._files.pop(name, None)

    def sweep(self, needed: set[str]) -> None:
        """Delete all snapshots except ``needed``. Called when the store starts."""
        for name in [name for name in self._files if name not in needed]:
            del self._files[name]


class _Transfer:
    """What a sender holds of one snapshot."""

    def __init__(self, source: StoreNode, effect: SendSnapshot, kept_bytes_max: int) -> None:
        self.source = source
        self.effect = effect
        self.chunks = list(cut_chunks(effect.source.chunks()))
        effect.source.close()
        self.head = encode_envelopes([effect.envelope])
        self.sent = SentChunks(kept_bytes_max)
        self.progress_us = 0
        self.arrive: Action = lambda: None
        """Ends its present connection."""


class SnapshotCarrier:
    """Sends snapshots from store to store. If the sender crashes, its unfinished snapshots are lost."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.world.rng("snapshots")
        self._faults = cluster.world.rng("snapshots/faults")
        self.carried = 0
        self._under_way: dict[Action, tuple[int, StoreNode, int]] = {}
        """By what ends a transfer: when it is due, its sender, and the sender's incarnation."""

    def heal(self) -> None:
        """End the transfers that are so slow that they alone would use up the time to heal."""
        world = self._cluster.world
        for arrive, (due_us, source, incarnation) in self._under_way.items():
            if due_us > world.now_us + HEALING_US_MAX:
                world.after(MS, arrive, source, incarnation)

    def send(self, source: StoreNode, effect: SendSnapshot) -> None:
        """Read the rows, deliver them over one or more connections, and report the result to the sender once."""
        transfer = _Transfer(source, effect, 0 if self._faults.random() < 0.1 else 1 << 40)
        size_bytes = sum(map(len, transfer.chunks))
        self._cluster.world.trace(source.name, "snapshot", f"r{effect.envelope.region_id} {size_bytes} bytes")
        self._connect(transfer, MS)
        source.later(CHECK_US, lambda: self._check(transfer))

    def _check(self, transfer: _Transfer) -> None:
        """Abort a transfer that its core no longer needs."""
        source, envelope = transfer.source, transfer.effect.envelope
        if transfer.arrive not in self._under_way or source.store is None:
            return
        if reason := reason_to_abort(source.store, envelope):
            del self._under_way[transfer.arrive]
            self._cluster.world.trace(source.name, "aborts", f"r{envelope.region_id} {reason}")
            source.submit(SnapshotSent(envelope.region_id, envelope.to_peer, False))
        else:
            source.later(CHECK_US, lambda: self._check(transfer))

    def _connect(self, transfer: _Transfer, delay_us: int) -> None:
        cluster, source, envelope = self._cluster, transfer.source, transfer.effect.envelope
        target = cluster.find(transfer.effect.to_store)
        process = self._reached(source, target)
        # Slow transfers are a fault, and take too long for many regions to heal in time.
        chunk_us = MS if cluster.is_healing else cluster.options.snapshot_chunk_us
        left = len(transfer.chunks) - transfer.sent.totals.chunks
        travel_us = delay_us + int(self._rng.random() * chunk_us * (1 + left))

        def arrive() -> None:
            if self._under_way.pop(arrive, None) is None:
                return
            outcome = False if target is None else self._carry(transfer, target, process)
            if outcome is None and transfer.sent.totals.chunks and self._is_patient(transfer):
                self._connect(transfer, RESUME_PAUSE_US)
            else:
                source.submit(SnapshotSent(envelope.region_id, envelope.to_peer, bool(outcome)))

        transfer.arrive = arrive
        self._under_way[arrive] = cluster.world.now_us + travel_us, source, source.incarnation
        source.later(travel_us, arrive)

    def _is_patient(self, transfer: _Transfer) -> bool:
        return self._cluster.world.now_us < transfer.progress_us + RESUME_US_MAX

    def _reached(self, source: StoreNode, target: StoreNode | None) -> int | None:
        """The incarnation of the receiver, or None if it cannot be reached."""
        if target is None or target.store is None or target.is_paused:
            return None
        return None if self._cluster.network.is_cut(source.name, target.name) else target.incarnation

    def _carry(self, transfer: _Transfer, target: StoreNode, process: int | None) -> bool | None:
        """Play one connection at its end. ``process``: whom it reached at its start.

        True if the sender learns that the snapshot arrived, False if it has failed, None if the connection broke.
        """
        cluster, network, source = self._cluster, self._cluster.network, transfer.source
        process_now = self._reached(source, target)
        if process is None and process_now is None:
            return None
        envelope = decode_envelopes(transfer.head)[0]
        try:
            file, incoming, frames = self._greet(transfer, target, envelope)
        except FrameError as error:
            cluster.world.trace(target.name, "refuses", f"r{envelope.region_id} {error}")
            return False
        chance = network.weather.loss + (0 if cluster.is_healing else BREAK_CHANCE)
        is_broken = process not in (None, process_now) or self._faults.random() < chance
        rest = transfer.chunks[transfer.sent.totals.chunks :]
        if is_broken:
            rest = rest[: self._faults.randint(0, len(rest))]
        if rest:
            transfer.progress_us = cluster.world.now_us
        frames += [transfer.sent.add(ChunkFrame.of(chunk, is_packed=True)) for chunk in rest]
        if is_broken:
            self._break(file, incoming, frames)
            cluster.world.trace(target.name, "interrupted", f"r{envelope.region_id} at chunk {incoming.totals.chunks}")
            return None
        for frame in (*frames, encode_end(transfer.sent.totals)):
            _deliver(incoming, frame)
        received = target.files.complete(envelope.region_id)
        assert list(received.chunks()) == transfer.chunks, f"region {envelope.region_id}: a snapshot arrived changed"
        self.carried += 1
        target.submit(SnapshotReceived(envelope, received))
        return not network.is_cut(target.name, source.name) and self._rng.random() >= network.weather.loss

    def _greet(
        self, transfer: _Transfer, target: StoreNode, envelope: RaftEnvelope
    ) -> tuple[BytesIO, IncomingChunks, list[bytes]]:
        """Open the partial file. Also returns the frames to send again. Errors: FrameError if either end refuses."""
        store, region_id = target.store, envelope.region_id
        if store is not None:
            size_bytes = sum(map(len, transfer.chunks))
            refusal = store.snapshot_refusal(envelope)
            if refusal := refusal or refusal_of_snapshot(store, region_id, size_bytes, store.installing_bytes):
                raise FrameError(refusal)
        assert envelope.message.snapshot is not None
        file = target.files.partial(region_id, transfer)
        incoming = IncomingChunks(file, True, RowsCheck(decode_region(envelope.message.snapshot.data)).add)
        frames = transfer.sent.after(incoming.totals)
        if incoming.totals.chunks:
            self._cluster.world.trace(target.name, "resumes", f"r{region_id} at chunk {incoming.totals.chunks}")
        return file, incoming, frames

    def _break(self, file: BytesIO, incoming: IncomingChunks, frames: list[bytes]) -> None:
        """Deliver the first frames only. One of their records may then be torn, as by a loss of power, or damaged."""
        rng = self._faults
        records = []
        for frame in frames[: rng.choice((len(frames), rng.randint(0, len(frames))))]:
            start = file.tell()
            _deliver(incoming, frame)
            records.append((start, file.tell()))
        if not records or rng.random() < 0.5:
            return
        start, end = rng.choice(records)
        at = start + int(rng.random() * (end - start))
        if rng.random() < 0.5:
            file.truncate(at)
        else:
            file.getbuffer()[at] ^= 1 << rng.randrange(8)


def _deliver(incoming: IncomingChunks, frame: bytes) -> None:
    incoming.take(frame[FRAME_HEAD_BYTES - 1], memoryview(frame)[FRAME_HEAD_BYTES:])


def cut_chunks(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Split chunks into smaller ones with the same rows, by the real encoders."""
    for chunk in chunks:
        cf, rows = decode_chunk(chunk)
        for at in range(0, len(rows), ROWS_PER_CHUNK):
            yield encode_chunk(cf, rows[at : at + ROWS_PER_CHUNK])
