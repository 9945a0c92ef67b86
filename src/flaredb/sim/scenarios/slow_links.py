"""Checks large writes and catching up over slow links, on a cluster of its own with default settings and no fault.

No leader may change, every call must succeed, and data may cross a link only once. Calls to other regions must not wait
for a large write.
"""

from random import Random
from typing import Any

from flaredb.model.commands import PUT, Get, Request, Write
from flaredb.model.ids import RegionId
from flaredb.model.limits import KIB, MIB
from flaredb.model.outcomes import Cause, Refusal
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ScheduleConfig
from flaredb.raft import MessageType
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.machines.store_node import StoreNode
from flaredb.sim.options import SimOptions, split_keys
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.network import LinkSpeed, Weather
from flaredb.sim.world import MS, SECOND, Sink, Violation, World
from flaredb.wire.peers.messages import (
    ExtraMessage,
    PeerMessage,
)
from flaredb.wire.peers.send_queue import is_padded_probe

REGIONS = 4
"""So one of the three stores leads at least two."""

COPIES_MAX = 1.2
SLOWDOWN_MAX = 1.5
CALL_MS_MAX = 120_000


class SlowLinksRun(Scenario):
    """The seed chooses the links and the sizes of the writes."""

    def __init__(self, seed: int, sink: Sink | None = None) -> None:
        self._rng = rng = Random(f"{seed}/slow links")
        trip_us = rng.choice((2, 40, 100, 300)) * MS
        self._speed = LinkSpeed(
            bytes_per_s=rng.choice((5, 10, 40)) * 125_000,  # the first is a link that something else uses, too
            queue_us=rng.choice((20 * MS, max(trip_us, 50 * MS))),
            unsent_bytes_max=rng.choice((2, 32)) * MIB,
        )
        self._weather = Weather(
            trip_us // 2, trip_us // 2 + MS, retransmissions=0.002, retransmission_us_max=3 * trip_us
        )
        self._small_us_max = 12 * trip_us + SECOND // 2
        pd = PdConfig(split_keys=split_keys(REGIONS), initial_stores=3, schedule=ScheduleConfig(halt_scheduling=True))
        options = SimOptions(seed, regions=REGIONS, pd_members=3, pd=pd, links=self._speed)
        self._world = World(seed, options.events_max, sink)
        self._cluster = SimCluster(self._world, options)
        self._open_calls = 0

    def _run(self) -> None:
        world, cluster = self._world, self._cluster
        world.trace("all", "phase", "slow links")
        cluster.start()
        world.run_until(60 * SECOND, cluster.is_formed)
        cluster.network.weather = self._weather
        world.run_until(world.now_us + self._rng.randrange(500, 5_000) * MS)  # in the second half, regions hibernate
        self._terms = self._all_terms()
        self._leader = max(cluster.stores, key=lambda node: len(_led(node)))
        self._quiet, *busy = _led(self._leader)
        size_bytes, count = self._rng.choice(((8 * MIB, 1), (2 * MIB, 3), (100 * KIB, 40)))

        def write() -> None:
            for number in range(count):
                self._call(busy[number % len(busy)], bytes(size_bytes), CALL_MS_MAX)

        write()
        self._watch("a large write", size_bytes * count, 2, busy)
        behind = next(node for node in cluster.stores if node is not self._leader)
        links = self._leader.server.links
        send = links.send
        links.send = lambda to, batch: send(to, [*filter(_is_no_append, batch)] if to == behind.store_id else batch)
        write()
        world.run_until(world.now_us + CALL_MS_MAX * MS, lambda: not self._open_calls)
        links.send = send
        self._watch("catching up", size_bytes * count, 1, busy)

    def _watch(self, what: str, size_bytes: int, followers: int, busy: list[RegionId]) -> None:
        """Make small calls until ``size_bytes`` have reached so many followers."""
        world, sent_bytes = self._world, self._leader.server.counters.peers.bytes_sent
        limit_us = world.now_us + SLOWDOWN_MAX * size_bytes * SECOND / self._speed.bytes_per_s + 2 * self._small_us_max
        while not self._has_spread(busy):
            if world.now_us > limit_us:
                raise Violation(f"{what} takes much longer than the link needs")
            self._call(self._quiet, self._rng.choice((b"small", None)), self._small_us_max // MS)
            world.run_until(world.now_us + 250 * MS)
            if self._all_terms() != self._terms:
                raise Violation(f"{what} causes an election")
            if any(node.store and node.store.stuck.region_ids for node in self._cluster.stores):
                raise Violation(f"a replica is reported as stuck during {what}")
        copies = (self._leader.server.counters.peers.bytes_sent - sent_bytes) / size_bytes / followers
        if copies > COPIES_MAX:
            raise Violation(f"{what} sends the data {copies:.1f} times")

    def _call(self, region_id: RegionId, value: bytes | None, timeout_ms: int) -> None:
        """Write a value, or read a key that does not exist."""
        assert self._leader.store is not None
        replica = self._leader.store.peers[region_id]
        row, is_large = replica.region.start_key + b"!", region_id != self._quiet
        command = Get(0, row + b"?") if value is None else Write([(PUT, 0, row, value)], len(row) + len(value))

        def done(answer: Any) -> None:
            if is_large and isinstance(answer, Refusal) and answer.cause is Cause.SERVER_IS_BUSY:
                self._world.at(self._world.now_us + answer.backoff_ms * MS, send)
                return
            self._open_calls -= is_large
            if answer is not None:
                raise Violation(f"a {'large write' if is_large else 'small call'} fails on a slow link: {answer!r}")

        def send() -> None:
            route = region_id, replica.region.epoch.version, replica.meta.id, self._leader.store_id
            self._cluster.call_store("o0", Request(None, command, *route), done, timeout_ms)

        self._open_calls += is_large
        send()

    def _has_spread(self, region_ids: list[RegionId]) -> bool:
        stores = [node.store for node in self._cluster.stores if node.store]
        applied = {tuple(store.peers[region_id].applied_index for region_id in region_ids) for store in stores}
        return not self._open_calls and len(applied) == 1

    def _all_terms(self) -> list[int]:
        cores = [node.store for node in self._cluster.stores if node.store]
        cores += [node.member.store for node in self._cluster.pd.nodes if node.member]
        return [replica.term for core in cores for _, replica in sorted(core.peers.items())]


def _is_no_append(envelope: PeerMessage) -> bool:
    if isinstance(envelope, ExtraMessage):
        return not is_padded_probe(envelope)
    return envelope.message.msg_type is not MessageType.MsgAppend


def _led(node: StoreNode) -> list[RegionId]:
    return [region_id for region_id, replica in node.store.peers.items() if replica.is_leader] if node.store else []
