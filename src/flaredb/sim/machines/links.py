"""Links between stores, or members of PD, that have a rate and a queue. The server's own SendQueue feeds them.

Both connections of a link share its queue, which the data connection keeps full as TCP would. What has crossed the
link then meets the delays and faults of network.py.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from flaredb.model.ids import StoreId
from flaredb.raft import MessageType
from flaredb.sim.machines.network import Network
from flaredb.sim.world import MS, SECOND
from flaredb.store.messages import LinksMeasured
from flaredb.wire.envelopes import RaftEnvelope
from flaredb.wire.frames import encode_envelopes
from flaredb.wire.peer_stream import FRAME_SIZE_BYTES_MAX, FrameKind, FrameReader, PieceJoiner, encode_envelopes_frame
from flaredb.wire.send_queue import PIECE_BYTES, QUEUE_BYTES_MAX, SendQueue

if TYPE_CHECKING:
    from flaredb.sim.machines.pd_node import PdNode
    from flaredb.sim.machines.store_node import StoreNode

LOOK_US = 200 * MS

Carry = Callable[[StoreId, bytes], None]
"""Passes an encoded batch of envelopes on to the network."""


@dataclass(slots=True)
class LinkSpeed:
    """Each direction of each link has this for itself."""

    bytes_per_s: int = 0
    """0: any amount arrives at once."""

    queue_us: int = 50 * MS
    piece_bytes: int = PIECE_BYTES
    unsent_bytes_max: int = QUEUE_BYTES_MAX


def draw_links(rng: Random) -> LinkSpeed:
    """Links for a run with faults. Its values are tiny, so these are too: appends wait, and travel in pieces."""
    return LinkSpeed(rng.choice((100_000, 1_250_000)), rng.choice((0, 2 * MS)), rng.choice((64, 512)))


class SimLinks:
    """The outgoing links of one process, from its start to its end."""

    def __init__(self, node: StoreNode | PdNode, network: Network, speed: LinkSpeed, carry: Carry) -> None:
        self._node = node
        self._network = network
        self.speed = speed
        self._carry = carry
        self._links: dict[StoreId, _Link] = {}
        self.sent_bytes = 0
        self.without_data: StoreId | None = None
        """A store that gets no appends, as if its data connection were down."""
        if speed.bytes_per_s:
            node.later(LOOK_US, self._look)

    def send(self, to_store: StoreId, envelopes: list[RaftEnvelope]) -> None:
        """As PeerLinks.send."""
        if to_store == self.without_data:
            envelopes = [each for each in envelopes if each.message.msg_type is not MessageType.MsgAppend]
        if not self.speed.bytes_per_s:
            self._carry(to_store, encode_envelopes(envelopes))
            return
        if to_store not in self._links:
            self._links[to_store] = _Link(to_store, SendQueue(self.speed.unsent_bytes_max), PieceJoiner())
        link = self._links[to_store]
        was_idle = not link.queue.size_bytes
        urgent, direct, _ = link.queue.route(envelopes, self._wait_us(link) <= self.speed.queue_us)
        for batch in filter(None, (urgent, direct)):
            self._write(link, bytes(encode_envelopes_frame(batch)))
        if was_idle:
            self._flush(link)

    def _wait_us(self, link: _Link) -> int:
        return max(link.free_us - self._node.world.now_us, 0)

    def _flush(self, link: _Link) -> None:
        while link.queue.size_bytes and self._wait_us(link) <= self.speed.queue_us:
            self._write(link, link.queue.take(self.speed.piece_bytes))
        if link.queue.size_bytes:
            self._node.later(self._wait_us(link) - self.speed.queue_us, lambda: self._flush(link))

    def _write(self, link: _Link, frames: bytes) -> None:
        def cross() -> None:
            for kind, body in FrameReader(FRAME_SIZE_BYTES_MAX).feed(frames):
                batch = link.pieces.add(body) if kind == FrameKind.PIECE else body
                if batch is not None:
                    self._carry(link.to_store, bytes(batch))

        world = self._node.world
        self.sent_bytes += len(frames)
        link.written_bytes += len(frames)
        link.free_us = max(link.free_us, world.now_us) + len(frames) * SECOND // self.speed.bytes_per_s
        world.at(link.free_us, cross)

    def _look(self) -> None:
        self._node.later(LOOK_US, self._look)
        round_trips_ms = dict.fromkeys(self._links, 2 * self._network.weather.delay_us_min // MS)
        sending = tuple((to, region_id) for to, link in self._links.items() for region_id in link.queue.region_ids())
        busy = [link for link in self._links.values() if link.was_congested or link.queue.size_bytes]
        congested = tuple((link.to_store, link.written_bytes) for link in busy)
        self._node.submit(LinksMeasured(round_trips_ms, sending, congested))
        for link in self._links.values():
            link.was_congested, link.written_bytes = link.queue.size_bytes > 0, 0
            link.queue.readmit()


@dataclass(slots=True)
class _Link:
    to_store: StoreId
    queue: SendQueue
    pieces: PieceJoiner
    free_us: int = 0
    """When everything that was written will have crossed."""
    was_congested: bool = False
    written_bytes: int = 0
    """At the last look, and since then."""
