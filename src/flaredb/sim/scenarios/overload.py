"""Checks the four promises of overload control (docs/internals/bounds.md) on a drawn program, with default settings.

The seed chooses a bottleneck: slow stores, one locked row, a slow or computing client, or a slow follower. One sort of
call is its main user, in up to 50 functions, and one or two light kinds run beside it. What each call takes of the
bottleneck is measured first. Then the main calls either

- *flood* it, at up to five times the capacity. GOODPUT_MIN of its time must then go into calls that succeed; or
- are *steady*, with callers that never pause or a rate that fits. If calls fail, the seed runs again without
  admission, and they must fail there too. Otherwise a burst, a stall or a slow holder follows, and AFTERMATH_SECONDS
  later the calls must succeed again.

In both, a light kind that needs less than an equal share is served, and one that does not need the bottleneck does not
even wait. A kind counts as served if at most FAILURES_MAX of its calls fail, rounded up to a whole call.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from flaredb.client.core.steps import AskTxnStore
from flaredb.client.core.txn.shared.overload import Overload
from flaredb.client.txn.performer import TxnPerformer
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.settings import ReplicationConfig, ScheduleConfig
from flaredb.sim.machines import server
from flaredb.sim.machines.cluster import SimCluster
from flaredb.sim.options import SimOptions
from flaredb.sim.scenarios.scenario import Scenario
from flaredb.sim.system.disk import DiskSpeed
from flaredb.sim.system.process import SERVER_COSTS, Costs, Process
from flaredb.sim.system.threads import running_loop
from flaredb.sim.workloads.mixed_load import AREAS, BOUNDS, Kind, MixedLoad
from flaredb.sim.workloads.service import Call, Service
from flaredb.sim.world import MS, SECOND, Patch, Sink, Violation, World
from flaredb.store.footprints import SCAN, describe
from flaredb.store.messages import RequestsReceived
from flaredb.store.reads import slices
from flaredb.store.reads.executor import ReadExecutor
from flaredb.store.replicas.stats import RegionStats
from flaredb.store.txn.lock_queues import LockQueues
from flaredb.txn import reads
from flaredb.txn.rows import encode_key

GOODPUT_MIN = 0.8
FAILURES_MAX = 0.01
AFTERMATH_SECONDS = 5
ONSET_SECONDS = 3
"""A load has at least so long to settle. Calls that began before the first sign of overload cannot be held back."""

MEASURED_SECONDS = 4
IDLE_WAIT_SECONDS = 0.15
"""By so much a call that needs nothing full may be slower than in an idle cluster."""

FAIR_LIMIT_SECONDS, FAIR_SLOWDOWN = 0.25, 30
"""Each message to a saturated store or client takes a round or two. So a share is promised only to calls whose limit is
this long, and so many times their time in an idle cluster.
"""

SHARES_MAX = (2 / 3, 0.45, 0.25)
"""Of their time limit, what steady calls take at most: with no, one or more causes of uneven times (admission.md)."""

FLOODS = (1.3, 2, 3, 5)
ROWS_PER_ITEM = 5
"""So many further rows of a request cost a store as much as another request."""

SLICE_ROWS = 5
"""A slice of a long read has so many rows, and costs as much as a request."""

FUNCTIONS = (1, 1, 3, 20, 50)
TRANSACTIONS = ("transfer", "bill", "report", "sell")

SLOW_CLIENT = Costs(callback=2, socket=50, item=1_500)
"""An item is a request that the client makes, with its response. Callbacks are cheap, because no admission can save the
time that a program itself takes to start and cancel its calls.
"""


def _take(performer: TxnPerformer, step: Any, run: Any, take: Any = TxnPerformer.take) -> None:
    if type(step) is AskTxnStore:
        (loop := running_loop()).spend(loop.process.costs.item)
    take(performer, step, run)


def _items_in(item: Any, count: Any = server._items_in) -> float:
    footprints = [describe(each.command) for each in item.requests] if type(item) is RequestsReceived else ()
    return int(count(item) + sum(max(it.rows - 1, 0) for it in footprints if it.access is not SCAN) / ROWS_PER_ITEM)


def _run_slice(executor: ReadExecutor, job: Any, run: Any = ReadExecutor._go_on) -> bool:
    if not job.is_new:
        (loop := running_loop()).spend(loop.process.costs.item)
    return bool(run(executor, job))


LONG_READS_IN_SLICES: list[Patch] = [
    (ReadExecutor, "_go_on", _run_slice),
    (reads, "CHUNK_ROWS", SLICE_ROWS),
    (slices, "QUICK_ROW_BYTES", slices.SLICE_BYTES // SLICE_ROWS + 1),
    (slices, "SCAN_BYTES", slices.SLICE_BYTES),
]


class OverloadRun(Scenario):
    """One drawn program."""

    def __init__(self, seed: int, sink: Sink | None = None, has_admission: bool = True) -> None:
        self._world, self._seed, self._has_admission = World(seed, sink=sink), seed, has_admission
        rng = self._rng = self._world.rng("overload")
        self._bottleneck = rng.choice(("stores",) * 7 + ("row", "client") * 2 + ("follower",))
        self._flood = rng.choice(FLOODS) if rng.random() < 0.5 and self._bottleneck != "follower" else 0
        stores, replicas = (3, 3) if self._bottleneck == "follower" else rng.choice(((1, 1), (1, 1), (3, 1), (3, 3)))
        still = ScheduleConfig(leader_schedule_limit=0, region_schedule_limit=0, merge_schedule_limit=0)
        pd = PdConfig(ReplicationConfig(max_replicas=replicas), tuple(map(encode_key, BOUNDS)), stores, schedule=still)
        options = SimOptions(seed, stores, replicas, len(AREAS), check_every=1 << 30, pd=pd)
        options.disk = rng.choice((DiskSpeed(50, 400), DiskSpeed(2 * MS, 4 * MS)))
        self._cluster = SimCluster(self._world, options)
        self._are_apart = stores > replicas
        """Each area of keys has a store of its own."""
        clients = rng.choice((1, 2) if self._bottleneck == "client" else (1, 3, 12, 30))
        self._service = Service(self._cluster, clients, Costs())
        self._load = MixedLoad(self._service, rng.choice((0.01, 0.04)), has_decorator=rng.random() < 0.5)
        self._world.patched.patches += [(server, "_items_in", _items_in), (TxnPerformer, "take", _take)]
        self._world.patched.patches += LONG_READS_IN_SLICES
        if self._bottleneck == "follower":
            self._world.patched.patches.append((RegionStats, "count_puts", self._charge_rows()))
        if not has_admission:
            self._world.patched.patches += [
                (Overload, "needs_admission", lambda *_: False),
                (LockQueues, "choose", lambda _queues, _key, queue, *_: queue[0]),
            ]
        self._full: Sequence[Process] = []
        self._lights: list[Kind] = []
        self._free: list[Kind] = []
        """The light kinds that need the bottleneck, and those that do not."""
        self.summary = ""

    def _run(self) -> None:
        world = self._world
        world.trace("all", "phase", "overload")
        self._cluster.start()
        world.run_until(60 * SECOND, self._cluster.is_formed)
        self._service.start(["put"])
        first = self._service.workers[0]
        self._service.finish([first.spawn(self._load.fill_ranges(first))], "the first rows")
        self._draw_kinds()
        self._slow_down()
        for kind in self._kinds:
            self._measure(kind)
        world.run_until(world.now_us + AFTERMATH_SECONDS * SECOND)  # the measurements were bursts
        self._draw_loads()
        self.summary = (
            f"{len(self._cluster.stores)} stores, bottleneck {self._bottleneck}, "
            f"{f'{self._flood} times the capacity' if self._flood else 'steady'}: {'; '.join(map(str, self._kinds))}"
        )
        world.trace("all", "load", self.summary)
        if self._flood:
            self._check_flood()
        else:
            self._check_steady()

    @property
    def _kinds(self) -> list[Kind]:
        return [self._main, *self._lights, *self._free]

    # ------------------------------------------------ what the seed chooses

    def _kind(
        self, call: str, areas: tuple[bytes, ...], limits_s: Sequence[float | None], is_hot: bool = False
    ) -> Kind:
        rng, workers = self._rng, self._service.workers
        clients = workers if self._bottleneck == "client" else rng.choice((workers, workers[:1], workers[-2:]))
        limit_s = rng.choice(limits_s)
        return Kind(call, clients, areas, limit_s, limit_s is not None and rng.random() < 0.3, is_hot)

    def _draw_kinds(self) -> None:
        rng = self._rng
        if self._bottleneck == "row":
            first, second = rng.sample(("sell", "restock"), 2)
            self._main = self._kind(first, AREAS, (1, 1, 2), is_hot=True)
            self._lights = [self._kind(second, AREAS, (1, 2, 5), is_hot=True)] * (rng.random() < 0.6)
            self._free = [replace(self._main, is_hot=False, calls=[])]
        elif self._bottleneck == "follower":
            self._main = self._kind("batch", AREAS[:1], (None,))
            self._lights = [self._kind(rng.choice(("get", "put")), AREAS[1:2], (1, 2, None))]
        else:
            calls = ["get", "put", "transfer", "transfer", "bill", "bill"]
            calls += ["batch", "count", "report"] if self._bottleneck == "stores" else ["transfer", "bill"]
            is_one_area = self._are_apart and self._bottleneck == "stores"
            call, areas = rng.choice(calls + ["job"] * (not self._flood)), AREAS[:1] if is_one_area else AREAS
            limits = {"job": (None,), "batch": (4, None), "bill": (4, None), "get": (0.1, 0.3, 1, None)}
            self._main = self._kind(call, areas, limits.get(call, (1, 1, 2, None)))
            others = [each for each in ("get", "put", "transfer") if each != call]
            self._lights = [
                self._kind(each, areas, limits.get(each, (1, 1, 2, None)))
                for each in rng.sample(others, rng.choice((1, 2)))
            ]
            self._free = [replace(self._main, areas=AREAS[1:], calls=[])] * (is_one_area and call != "job")
        if self._main.call in TRANSACTIONS:
            self._main.functions = rng.choice(FUNCTIONS)
            self._main.compute_s = rng.choice((0, 0.002, 0.004)) if self._bottleneck == "client" else 0
            self._main.is_short_lived = self._bottleneck == "stores" and rng.random() < 0.15
            self._main.is_cancelled &= not self._main.is_short_lived  # no client would live to learn the limit
        if self._flood and self._main.limit_s is None:
            self._main.limit_s = 4  # or the flood would end before the first call has run out of time
        self._main.clients = self._service.workers

    def _slow_down(self) -> None:
        """Make the bottleneck slow, so that few calls fill it."""
        if self._bottleneck == "stores":
            self._full = self._cluster.stores
            item_us = self._rng.choice((1_500, 3_000))
            for store in self._full:
                store.costs = replace(SERVER_COSTS.times(4), item=item_us)
        elif self._bottleneck == "client":
            self._full = self._service.workers
            for client in self._full:
                client.costs = SLOW_CLIENT
        elif self._bottleneck == "follower":
            self._full = [self._leader_of(self._lights[0].areas[0])]
            self._full[0].costs = replace(SERVER_COSTS.times(4), item=self._rng.choice((500, 1_500)))

    def _leader_of(self, key: bytes) -> Process:
        pd = self._cluster.pd.core
        assert pd is not None
        leader = next(each.leader for each in pd.regions if each.region.contains(encode_key(key)))
        return next(each for each in self._cluster.stores if leader and each.server.store_id == leader.store_id)

    def _charge_rows(self, count: Any = RegionStats.count_puts) -> Any:
        """What lets the slow follower pay for each row that it applies."""

        def charge(stats: RegionStats, puts: int, size_bytes: int) -> None:
            if (loop := running_loop()).process in self._full:
                loop.spend(puts * loop.process.costs.item // ROWS_PER_ITEM)
            count(stats, puts, size_bytes)

        return charge

    def _measure(self, kind: Kind) -> None:
        """Find out how long a call takes alone, and how much of the bottleneck."""
        world, patient = self._world, replace(kind, limit_s=None, calls=[])
        for client in kind.clients:  # the first call of each looks up the regions
            self._service.finish([client.spawn(client.db.get_many(AREAS, timeout=60))], "the first calls")
        used_us, since_us = [each.loop.used_us for each in self._full], world.now_us
        for _ in range(5):
            self._service.finish([kind.clients[0].spawn(self._load.make(patient, kind.clients[0]))], "single calls")
        kind.alone_s = max(call.ended_us - call.began_us for call in patient.calls[1:]) / SECOND
        if kind in self._free:
            return
        if self._bottleneck == "follower":  # it would fall behind busy callers, whose leader does not wait for it
            world.run_until(world.now_us + SECOND)
        elif kind is self._main or kind.is_hot:  # the calls of a light kind are too rare to share messages and syncs
            used_us, since_us = [each.loop.used_us for each in self._full], world.now_us
            patient = replace(patient, callers=4 if kind.is_hot else 16, calls=[])
            self._service.finish(self._load.begin(patient, since_us + SECOND), "the busy callers")
        spent_us = [each.loop.used_us - before for each, before in zip(self._full, used_us, strict=True)]
        kind.cost_s = max(spent_us, default=world.now_us - since_us) / SECOND / len(patient.calls)

    def _draw_loads(self) -> None:
        rng, main = self._rng, self._main
        equal_share = 1 / (main.functions + len(self._lights))
        for kind in self._lights:
            kind.per_s = rng.choice((0.1, 0.3, 0.6)) * equal_share / kind.cost_s
        for kind in self._free:
            kind.per_s = min(3, 0.1 / max(main.cost_s, 0.01))
        left = 1 - sum(kind.per_s * kind.cost_s for kind in self._lights)
        if self._flood:
            main.per_s = self._flood / main.cost_s
            if self._bottleneck == "stores" and self._cluster.options.replicas > 1:  # a commit waits for all of them
                main.limit_s = max(main.limit_s or 0, round(FAIR_SLOWDOWN * main.alone_s, 1))
        elif self._bottleneck == "follower":
            main.per_s = rng.choice((0.8, 1)) * left / main.cost_s
        elif main.call == "job" or rng.random() < 0.7:
            is_hurried = (main.limit_s or math.inf) < FAIR_LIMIT_SECONDS
            causes = main.functions > 1, main.is_short_lived, main.call == "report", len(self._full) > 1, is_hurried
            share = min(rng.choice((0.3, 0.6, 0.75)), SHARES_MAX[min(sum(causes), 2)])
            wait_s = share * min(main.limit_s or 5, 5)
            main.callers = min(max(int(wait_s * left / main.cost_s), 2), 64)
        else:
            main.per_s = rng.choice((0.5, 0.8)) * left / main.cost_s
            if self._bottleneck == "stores" and main.call in ("get", "put") and main.limit_s:
                for client in main.clients[:1]:  # its calls need half of their time limit anyway
                    main.clients, self._lights, self._free = [client], [], []
                    for store in self._cluster.stores:
                        self._cluster.network.slow_down(client.name, store.name, int(main.limit_s * SECOND / 2))

    # ------------------------------------------------ the promises

    def _begin(self) -> int:
        """Begin the load of all kinds. Returns the time at which it has settled."""
        since_us = self._world.now_us
        for kind in self._kinds:
            self._load.begin(kind, since_us + 60 * SECOND)
        limits = 3 if self._main.is_cancelled else 2  # a limit that is not stated must run out once to be known
        return since_us + int(max(1 + limits * (self._main.limit_s or 4), ONSET_SECONDS) * SECOND)

    def _check_flood(self) -> None:
        """A low goodput is measured for twice as long: long calls end in waves, so much work may be under way."""
        since_us = self._begin()
        for seconds in MEASURED_SECONDS, 2 * MEASURED_SECONDS:
            self._world.run_until(until_us := since_us + seconds * SECOND)
            self._check_others(since_us, until_us)
            served = [(it, sum(call.has_succeeded for call in it.between(since_us, until_us))) for it in self._kinds]
            self.goodput = sum(kind.cost_s * (calls + 1) for kind, calls in served) / seconds
            if self.goodput >= GOODPUT_MIN:
                return
        raise Violation(f"the goodput is only {self.goodput:.2f} of the capacity ({self.summary})")

    def _check_others(self, since_us: int, until_us: int) -> None:
        for kind in self._free:
            for call in kind.between(since_us, until_us):
                if call.error or _took_s(call) > kind.alone_s + IDLE_WAIT_SECONDS:
                    raise Violation(f"idle waiting: {_told(kind, call)}, but needs nothing full ({self.summary})")
        if failed := _failure(self._promised(self._lights), since_us, until_us):
            raise Violation(f"unfair shares: {failed}, but needs less than an equal share ({self.summary})")

    def _promised(self, kinds: list[Kind]) -> list[Kind]:
        """The kinds, without the light ones whose limit is too short for a saturated store or client."""
        slowed = self._lights if self._bottleneck in ("stores", "client") else []
        least_s = {it: max(FAIR_LIMIT_SECONDS, FAIR_SLOWDOWN * it.alone_s) for it in slowed}
        return [it for it in kinds if (it.limit_s or math.inf) >= least_s.get(it, 0)]

    def _check_steady(self) -> None:
        world = self._world
        since_us = self._begin()
        world.run_until(until_us := since_us + MEASURED_SECONDS * SECOND)
        self.failures = [_failure([kind], since_us, until_us) for kind in self._promised(self._kinds)]
        if not self._has_admission:
            return
        self._check_others(since_us, until_us)
        if any(self.failures):
            (twin := OverloadRun(self._seed, has_admission=False)).run()
            for failure, without in zip(self.failures, twin.failures, strict=True):
                if failure and not without:
                    raise Violation(f"{failure}, but is served without admission ({self.summary})")
            return
        leaders, what = list(map(self._leader_of, AREAS)), self._disturb()
        world.run_until(since_us := world.now_us + AFTERMATH_SECONDS * SECOND)
        world.run_until(until_us := since_us + MEASURED_SECONDS * SECOND)
        has_capacity = leaders == list(map(self._leader_of, AREAS))  # PD does not balance leaders here
        if has_capacity and (failed := _failure(self._promised(self._kinds), since_us, until_us, begun=True)):
            raise Violation(f"aftermath: {failed}, {AFTERMATH_SECONDS} s after {what} ({self.summary})")

    def _disturb(self) -> str:
        """Returns what has happened, once that is over."""
        world, rng, main = self._world, self._rng, self._main
        what = rng.choice(("a burst", "a stall", "a slow holder") if main.is_hot else ("a burst", "a stall"))
        may_elect = what == "a stall" and self._cluster.options.replicas > 1  # which would change the capacity
        seconds = 0.6 if may_elect else rng.choice((0.6, 1.5))
        world.trace("all", "fault", f"{what} of {seconds} s")
        if what == "a burst":
            burst = replace(main, call="get" if main.call == "job" else main.call, limit_s=main.limit_s or 1, calls=[])
            for _ in range(int(2 * seconds / main.cost_s)):
                self._load.arrive(burst)
        elif what == "a stall":
            rng.choice(self._full or self._cluster.stores).pause(int(seconds * SECOND))
        else:
            self._load.slow_holds_s.append(seconds)
        world.run_until(world.now_us + int(seconds * SECOND))
        return what


def _took_s(call: Call) -> float:
    return (call.ended_us - call.began_us) / SECOND


def _told(kind: Kind, call: Call) -> str:
    return f"a {kind.call} ends after {_took_s(call):.2f} s{call.error and f' with {call.error[:90]!r}'}"


def _failure(kinds: list[Kind], since_us: int, until_us: int, begun: bool = False) -> str:
    """The first kind that is not served in this time. With ``begun``, only calls that have begun in it can fail."""
    for kind in kinds:
        calls = kind.between(since_us, until_us)
        failed = [call for call in calls if call.error and (call.began_us > since_us or not begun)]
        if len(failed) > math.ceil(FAILURES_MAX * len(calls)):
            return f"{_told(kind, failed[0])}, like {len(failed)} of {len(calls)}"
    return ""
