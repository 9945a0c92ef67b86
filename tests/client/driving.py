"""Drives a plan by hand: a test says what each step's outcome is, time passes only where it says so."""

import random
from bisect import insort
from collections.abc import Callable
from concurrent.futures import Future
from operator import itemgetter
from typing import Any

from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import AskPd, AskStore, Plan, Together, Wait
from flaredb.client.runtime.plan_driver import PlanDriver
from flaredb.model.cluster import RegionRoute
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import Peer, Region, RegionEpoch


def region(region_id: int, start: bytes = b"", end: bytes = b"", version: int = 1, conf_ver: int = 1) -> Region:
    """A region with peers on stores 1, 2 and 3; peer ids are 10 * region + store."""
    peers = tuple(Peer(PeerId(10 * region_id + store), StoreId(store)) for store in (1, 2, 3))
    return Region(RegionId(region_id), start, end, RegionEpoch(version, conf_ver), peers)


def route(region_: Region, leader_store: int = 1) -> RegionRoute:
    return RegionRoute(region_, region_.peer_on(StoreId(leader_store)))


class Script:
    """A core at a time that a test sets, and one plan after the other."""

    def __init__(self, *known: RegionRoute, **options: Any) -> None:
        self.now_ms = 1_000
        self.dropped: list[int] = []
        self.core = Core(ClientOptions(**options), lambda: self.now_ms, random.Random(1), self.dropped.append)
        self.core.learn(list(known))
        self.plan: Plan | None = None

    def start(self, plan: Plan) -> Any:
        """The first step."""
        self.plan = plan
        return self._step(lambda: plan.send(None))

    def say(self, outcome: Any) -> Any:
        """Send an outcome; the next step, or ("done", result)."""
        assert self.plan is not None
        plan = self.plan
        return self._step(lambda: plan.send(outcome))

    def skip_waits(self, step: Any) -> Any:
        """Let time pass until the plan wants something else."""
        while isinstance(step, Wait):
            self.now_ms += step.duration_ms
            step = self.say(None)
        return step

    @staticmethod
    def _step(advance: Callable[[], Any]) -> Any:
        try:
            return advance()
        except StopIteration as stop:
            return "done", stop.value


class TimedDriver(PlanDriver):
    """The client's driver in a script's time. Requests wait in ``asked`` until the test answers them."""

    def __init__(self, **options):
        self.script = Script(**options)
        super().__init__(self.script.core)
        self.asked = []
        self.timers = []

    def perform(self, step, run):
        self.asked.append(run)

    def call_later(self, delay_ms, callback):
        insort(self.timers, (self.script.now_ms + delay_ms, callback), key=itemgetter(0))

    def run(self, plan):
        answer = Future()
        self.start(plan, answer)
        return answer

    def pass_time(self, duration_ms):
        end_ms = self.script.now_ms + duration_ms
        while self.timers and self.timers[0][0] <= end_ms:
            self.script.now_ms, callback = self.timers.pop(0)
            callback(None)
        self.script.now_ms = end_ms


def store_of(step: Any) -> int:
    """The store that a step asks."""
    assert isinstance(step, AskStore), step
    return int(step.route.store_id)


__all__ = ["AskPd", "AskStore", "Script", "Together", "Wait", "region", "route", "store_of"]
