"""Simulated transfer of snapshots between stores, and their files on the receiver."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from flaredb.sim.world import MS, SECOND, Action
from flaredb.store.messages import SendSnapshot, SnapshotReceived, SnapshotSent
from flaredb.store.writes.full_disks import refusal_of_snapshot
from flaredb.wire.envelopes import RaftEnvelope
from flaredb.wire.frames import decode_envelopes, encode_envelopes
from flaredb.wire.snapshots import decode_chunk, encode_chunk

if TYPE_CHECKING:
    from flaredb.sim.cluster import SimCluster
    from flaredb.sim.store_node import StoreNode

HEALING_US_MAX = 20 * SECOND
"""How long a slow transfer may go on after the faults have ended."""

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
        self._count = 0

    def __len__(self) -> int:
        return len(self._files)

    def save(self, chunks: list[bytes]) -> KeptSnapshot:
        """Store a complete snapshot under a new name."""
        self._count += 1
        kept = KeptSnapshot(f"snapshot-{self._count}", chunks)
        self._files[kept.name] = kept
        return kept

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


class SnapshotCarrier:
    """Sends snapshots from store to store. If the sender crashes, its unfinished snapshots are lost."""

    def __init__(self, cluster: SimCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.world.rng("snapshots")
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
        """Read the rows, deliver them after a delay, and report the result to the sender once."""
        chunks = list(cut_chunks(effect.source.chunks()))
        effect.source.close()
        frame = encode_envelopes([effect.envelope])
        target = self._cluster.find(effect.to_store)
        # Slow transfers are a fault, and take too long for many regions to heal in time.
        chunk_us = MS if self._cluster.is_healing else self._cluster.options.snapshot_chunk_us
        travel_us = MS + int(self._rng.random() * chunk_us * (1 + len(chunks)))
        size_bytes = sum(map(len, chunks))
        self._cluster.world.trace(source.name, "snapshot", f"r{effect.envelope.region_id} {size_bytes} bytes")

        def arrive() -> None:
            if self._under_way.pop(arrive, None) is None:
                return
            arrived = target is not None and self._arrive(source, target, decode_envelopes(frame)[0], chunks)
            source.submit(SnapshotSent(effect.envelope.region_id, effect.envelope.to_peer, arrived))

        self._under_way[arrive] = self._cluster.world.now_us + travel_us, source, source.incarnation
        source.later(travel_us, arrive)

    def _arrive(self, source: StoreNode, target: StoreNode, envelope: RaftEnvelope, chunks: list[bytes]) -> bool:
        """Deliver a snapshot. True if the sender learns that it arrived."""
        network = self._cluster.network
        if target.store is None or target.is_paused or network.is_cut(source.name, target.name):
            return False
        refusal = target.store.snapshot_refusal(envelope) or refusal_of_snapshot(
            target.store, envelope.region_id, sum(map(len, chunks)), target.store.installing_bytes
        )
        if refusal is not None or self._rng.random() < network.weather.loss:
            self._cluster.world.trace(target.name, "refuses", f"r{envelope.region_id} {refusal or 'lost'}")
            return False
        self.carried += 1
        target.submit(SnapshotReceived(envelope, target.files.save(chunks)))
        return not network.is_cut(target.name, source.name) and self._rng.random() >= network.weather.loss


def cut_chunks(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Split chunks into smaller ones with the same rows, by the real encoders."""
    for chunk in chunks:
        cf, rows = decode_chunk(chunk)
        for at in range(0, len(rows), ROWS_PER_CHUNK):
            yield encode_chunk(cf, rows[at : at + ROWS_PER_CHUNK])
