"""The network between stores, PD and clients. It loses, delays, duplicates and reorders messages, and has partitions.

Processes have names like ``s1``, ``pd`` and ``c3``. ``arrive`` is called when a message arrives. The message is bytes,
or a value that is never changed afterwards.
"""

from __future__ import annotations

from dataclasses import dataclass
from random import Random

from flaredb.sim.world import MS, Action, World


@dataclass(slots=True)
class Weather:
    """Delays and faults of messages. Probabilities are per message."""

    delay_us_min: int = 100
    delay_us_max: int = 1_000
    loss: float = 0.0
    doubling: float = 0.0
    reordering: float = 0.0
    """Probability that a message may overtake those sent before it."""

    stragglers: float = 0.0
    """Probability of a long delay, of up to ``straggler_us_max``."""

    straggler_us_max: int = 200 * MS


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
    )


class Network:
    """Delivers or loses every message. Each direction of a link is cut separately, so it may work one way only."""

    def __init__(self, world: World, weather: Weather) -> None:
        self._world = world
        self._rng: Random = world.rng("network")
        self.weather = weather
        self._cut: set[tuple[str, str]] = set()
        self._slow: dict[tuple[str, str], int] = {}
        self._last_arrival_us: dict[tuple[str, str], int] = {}
        self.isolated: set[str] = set()
        """Processes that reach only each other."""
        self.sent = 0
        self.lost = 0

    def is_cut(self, source: str, target: str) -> bool:
        """True if no message arrives in this direction."""
        return (source, target) in self._cut or (source in self.isolated) != (target in self.isolated)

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

    def send_raft(self, source: str, target: str, arrive: Action) -> bool:
        """Send a message between stores. False if the sender notices that it is lost, because the link is cut."""
        self.sent += 1
        weather, rng = self.weather, self._rng
        if self.is_cut(source, target):
            self.lost += 1
            return False
        if weather.loss and rng.random() < weather.loss:
            self.lost += 1
            return True
        self._carry(source, target, arrive)
        if weather.doubling and rng.random() < weather.doubling:
            self._carry(source, target, arrive)
        return True

    def send_call(self, source: str, target: str, arrive: Action) -> None:
        """Send a request or an answer of a connection. It may be lost, but is never duplicated."""
        self.sent += 1
        weather, rng = self.weather, self._rng
        if self.is_cut(source, target) or (weather.loss and rng.random() < weather.loss / 4):
            self.lost += 1
            return
        self._world.after(self._delay_us(source, target), arrive)

    def _carry(self, source: str, target: str, arrive: Action) -> None:
        when_us = self._world.now_us + self._delay_us(source, target)
        weather = self.weather
        if not (weather.reordering and self._rng.random() < weather.reordering):
            link = (source, target)
            when_us = max(when_us, self._last_arrival_us.get(link, 0))
            self._last_arrival_us[link] = when_us
        self._world.at(when_us, arrive)

    def _delay_us(self, source: str, target: str) -> int:
        weather, rng = self.weather, self._rng
        delay_us = weather.delay_us_min + int(rng.random() * (weather.delay_us_max - weather.delay_us_min))
        if weather.stragglers and rng.random() < weather.stragglers:
            delay_us += int(rng.random() * weather.straggler_us_max)
        return delay_us + self._slow.get((source, target), 0)
