"""The links between stores, PD and clients: their delays, rates and partitions. tcp.py sends over them.

Processes have names like ``s1``, ``pd`` and ``c3``.
"""

from dataclasses import dataclass
from random import Random
from typing import TYPE_CHECKING

from flaredb.sim.world import MS, SECOND, Action, World
from flaredb.wire.peers.send_queue import PIECE_BYTES, QUEUE_BYTES_MAX

if TYPE_CHECKING:
    from flaredb.sim.system.tcp import Socket


@dataclass(slots=True)
class LinkSpeed:
    """Each direction of each link between servers has this for itself."""

    bytes_per_s: int = 0
    """0: any amount arrives at once."""

    queue_us: int = 50 * MS
    piece_bytes: int = PIECE_BYTES
    unsent_bytes_max: int = QUEUE_BYTES_MAX


UNLIMITED = LinkSpeed()


def draw_links(rng: Random) -> LinkSpeed:
    """Links for a run with faults. Its values are tiny, so these are too: appends wait, and travel in pieces."""
    return LinkSpeed(rng.choice((100_000, 1_250_000)), rng.choice((0, 2 * MS)), rng.choice((64, 512)))


@dataclass(slots=True)
class Weather:
    """Delays and faults. TCP hides most faults, so Raft messages meet them once more, when they have been received."""

    delay_us_min: int = 100
    delay_us_max: int = 1_000
    loss: float = 0.0
    """Probability that a Raft message is lost. A segment breaks its connection less often, mostly a response."""

    doubling: float = 0.0
    reordering: float = 0.0
    """Probability that a Raft message is delayed once more, so that others overtake it."""

    stragglers: float = 0.0
    """Probability of a long delay of a Raft message, of up to ``straggler_us_max``."""

    straggler_us_max: int = 200 * MS
    retransmissions: float = 0.0
    """Probability that a segment is sent again, which holds up its connection for up to ``retransmission_us_max``."""

    retransmission_us_max: int = 400 * MS


def draw_weather(rng: Random) -> Weather:
    """The weather of a run with faults."""
    return Weather(
        delay_us_min=rng.choice((50, 500)),
        delay_us_max=rng.choice((600, 3_000, 20_000)),
        loss=rng.choice((0.0, 0.0, 0.01, 0.1, 0.3)),
        doubling=rng.choice((0.0, 0.0, 0.02, 0.2)),
        reordering=rng.choice((0.0, 0.0, 0.05, 0.5)),
        stragglers=rng.choice((0.0, 0.0, 0.01, 0.05)),
        straggler_us_max=rng.choice((100, 1_000, 5_000)) * MS,
        retransmissions=rng.choice((0.0, 0.0, 0.002, 0.01)),
    )


class Network:
    """Each direction of a link is cut separately, so it may work one way only."""

    def __init__(self, world: World, weather: Weather, links: LinkSpeed = UNLIMITED) -> None:
        self.world = world
        self._rng: Random = world.rng("network")
        self.weather = weather
        self.links = links
        self.servers: set[str] = set()
        self.speeds: dict[tuple[str, str], LinkSpeed] = {}
        """The directions whose speed is not that of ``links``."""
        self.listeners: dict[tuple[str, int], Socket] = {}
        self._cut: set[tuple[str, str]] = set()
        self._slow: dict[tuple[str, str], int] = {}
        self._free_us: dict[tuple[str, str], int] = {}
        """When all that was sent in a direction will have crossed it."""
        self.isolated: set[str] = set()
        """Processes that reach only each other."""
        self.rejected: set[tuple[str, str]] = set()
        """The directions in which a firewall refuses new connections."""
        self.mtus: dict[tuple[str, str], int] = {}
        """The directions that lose all segments above a size, and tell nobody."""
        self.powerless: set[str] = set()
        self.sent = 0
        self._descriptors = 0

    def is_cut(self, source: str, target: str) -> bool:
        """True if nothing arrives in this direction."""
        is_apart = (source in self.isolated) != (target in self.isolated)
        return is_apart or (source, target) in self._cut or target in self.powerless

    def is_too_large(self, source: str, target: str, size_bytes: int) -> bool:
        """True if such a segment never arrives in this direction."""
        return size_bytes > self.mtus.get((source, target), size_bytes)

    def cut(self, source: str, target: str) -> None:
        """Lose all messages in this direction."""
        self._cut.add((source, target))

    def slow_down(self, source: str, target: str, delay_us: int) -> None:
        """Add a delay in this direction."""
        self._slow[(source, target)] = delay_us

    def heal(self, source: str, target: str) -> None:
        """Undo cut and slow_down for this direction."""
        self._cut.discard((source, target))
        self._slow.pop((source, target), None)

    def heal_all(self) -> None:
        """End all cuts, losses and long delays."""
        self._cut.clear()
        self._slow.clear()
        self.weather = Weather()

    # ------------------------------------------------ for TCP

    def next_descriptor(self) -> int:
        """The number of a new socket."""
        self._descriptors += 1
        return self._descriptors

    def speed_of(self, source: str, target: str) -> LinkSpeed:
        """The speed of a direction."""
        usual = self.links if source in self.servers and target in self.servers else UNLIMITED
        return self.speeds.get((source, target), usual) if self.speeds else usual

    def cross(self, source: str, target: str, size_bytes: int, now_us: int) -> int:
        """Queue a segment. Returns when it will have left the link's queue."""
        self.sent += 1
        if not (rate := self.speed_of(source, target).bytes_per_s):
            return now_us
        free_us = max(self._free_us.get((source, target), 0), now_us) + size_bytes * SECOND // rate
        self._free_us[source, target] = free_us
        return free_us

    def least_delay_us(self, source: str, target: str) -> int:
        """The shortest time that a segment takes."""
        return self.weather.delay_us_min + self._slow.get((source, target), 0)

    def segment_delay_us(self, source: str, target: str) -> int:
        """The time that the next segment takes."""
        weather, rng = self.weather, self._rng
        delay_us = int(rng.random() * (weather.delay_us_max - weather.delay_us_min))
        if weather.retransmissions and rng.random() < weather.retransmissions:
            delay_us += int(rng.random() * weather.retransmission_us_max)
        return delay_us + self.least_delay_us(source, target)

    def breaks_connection(self, target: str) -> bool:
        """True if the next segment meets a firewall or the like that resets its connection."""
        share = 0.001 if target in self.servers else 0.1
        return bool(self.weather.loss) and self._rng.random() < self.weather.loss * share

    # ------------------------------------------------ beside TCP

    def raft_delays_us(self) -> list[int]:
        """After what times a received batch of Raft messages reaches the core. A lost one has none."""
        weather, rng = self.weather, self._rng
        if weather.loss and rng.random() < weather.loss:
            return []
        delays_us = []
        for _ in range(2 if weather.doubling and rng.random() < weather.doubling else 1):
            is_late = weather.stragglers and rng.random() < weather.stragglers
            is_overtaken = weather.reordering and rng.random() < weather.reordering
            longest_us = weather.straggler_us_max if is_late else weather.delay_us_max if is_overtaken else 0
            delays_us.append(int(rng.random() * longest_us) if longest_us else 0)
        return delays_us

    def send_call(self, source: str, target: str, arrive: Action) -> None:
        """Send a call of the simulator itself, or its answer. It may be lost, but is never duplicated."""
        weather = self.weather
        if not self.is_cut(source, target) and not (weather.loss and self._rng.random() < weather.loss / 4):
            self.world.after(self.segment_delay_us(source, target) + sum(self.raft_delays_us()[:1]), arrive)
