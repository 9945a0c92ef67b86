"""Real servers and clients on the simulator's operating system, each on a virtual core that counts measured CPU time.

Unlike in a seed, nothing is checked and no run repeats exactly. The simulated sockets take about as much CPU time as a
kernel's. Engines are in memory, and other threads and Python's cyclic collector cost nothing.
"""

import shutil
import tempfile
from collections.abc import Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from time import thread_time_ns
from typing import Any, cast

from flaredb.model.keys import encode_memcomparable
from flaredb.server.pd import timestamp_proxies
from flaredb.server.pd.node import PdNode
from flaredb.server.settings.settings import load_pd_settings, load_store_settings
from flaredb.server.settings.toml_file import merge
from flaredb.server.store.cpu_meter import CpuMeter, _Pool
from flaredb.server.store.node import StoreNode
from flaredb.sim.machines import logs
from flaredb.sim.system import stand_ins
from flaredb.sim.system.disk import Disk, DiskSpeed
from flaredb.sim.system.loop import Loop
from flaredb.sim.system.network import Network, Weather
from flaredb.sim.system.process import Process
from flaredb.sim.system.threads import running_loop
from flaredb.sim.world import SECOND, Patch, World

PD = "pd:2379"
PATIENCE_S = 300
Tables = dict[str, Any]
INSECURE: Tables = {"security": {"insecure": True}}


class MeasuredLoop(Loop):
    """Its clock advances by the CPU time of its callbacks, whenever they end, read the time or use a socket."""

    process: Core
    _mark_ns = _used_us = 0
    """The thread's CPU time up to which the running round is charged; 0 between rounds."""

    @property
    def used_us(self) -> int:
        self.spend(0)
        return self._used_us

    @used_us.setter
    def used_us(self, _fixed_us: int) -> None:
        pass

    def spend(self, _fixed_us: int) -> None:
        if self._mark_ns:
            cpu_us = (thread_time_ns() - self._mark_ns) // 1_000
            self._mark_ns += cpu_us * 1_000
            self.now_us += round(cpu_us / self.process.share)
            self._used_us += cpu_us

    def time(self) -> float:
        self.spend(0)
        return super().time()

    def block(self, until_us: int) -> None:
        waited_us = until_us - self.now_us
        self.spend(0)
        super().block(self.now_us + waited_us)

    @contextmanager
    def in_thread(self) -> Iterator[None]:
        self.spend(0)
        was_running, self._mark_ns = self._mark_ns, 0
        try:
            with super().in_thread():
                yield
        finally:
            self._mark_ns = was_running and thread_time_ns()

    def _run_round(self) -> None:
        self._mark_ns = thread_time_ns()
        super()._run_round()
        self.spend(0)
        self._mark_ns = 0


class Core(Process):
    """A running process. With a ``share`` below 1, its core is slower."""

    loop_class = MeasuredLoop
    share = 1.0
    disk: Disk
    server: Any
    """Only stores and PD have these two."""

    def __init__(self, network: Network, name: str) -> None:
        super().__init__(network, name)
        self.boot()

    def spawn(self, work: Coroutine[Any, Any, Any]) -> Any:
        """Begin a task, whose error ends the run."""
        with self.loop.entered():
            task = self.loop.create_task(work)
        task.add_done_callback(self._check)
        return task

    def _check(self, task: Any) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            self.loop.fail(error)


def _quota() -> float:
    return cast(Core, running_loop().process).share


_QUOTAS: list[Patch] = [
    (timestamp_proxies, "cores_quota", _quota),
    (CpuMeter, "_pools", lambda _meter: {"cpu": _Pool(_quota(), running_loop().used_us / SECOND)}),
]
"""The servers see their shares as they would see the quota of a control group."""


class VirtualCluster:
    """One PD and some stores. Close its ``world``."""

    def __init__(self, delay_us: int, sync_us: int) -> None:
        """``delay_us``: of a message in one direction."""
        world = self.world = World(1, events_max=1 << 60)
        self._directory = Path(tempfile.mkdtemp(prefix="flaredb-bench-"))
        world.closers.append(partial(shutil.rmtree, self._directory))
        world.patched.patches += [*stand_ins.patches(), *logs.patches(), *_QUOTAS]
        self.network = Network(world, Weather(delay_us, delay_us))
        self._speed = DiskSpeed(sync_us, sync_us)
        self.stores: list[Core] = []
        self.pd = self._server("pd")

    def _server(self, name: str) -> Core:
        core = Core(self.network, name)
        core.disk = Disk(core, self._directory / name, self._speed)
        return core

    def start(self, stores: int, bounds: Sequence[bytes], config: Tables, schedule: Tables) -> None:
        """Start the servers. The regions between the ``bounds`` go to the stores in turn."""
        keys = [f"hex:{encode_memcomparable(key).hex()}" for key in bounds]
        tables: Tables = {
            "client-urls": f"http://{PD}",
            "peer-urls": "http://pd:2380",
            "schedule": schedule,
            **INSECURE,
        }
        tables |= {"data-dir": str(self.pd.disk.directory), "bootstrap": {"split-keys": keys, "stores": stores}}
        self.finish([self.pd.spawn(_serve(self.pd, lambda: PdNode(load_pd_settings(None, tables))))])
        self.stores += [self._server(f"s{number}") for number in range(1, stores + 1)]
        self.finish([core.spawn(_serve(core, partial(_store, core, config))) for core in self.stores])

    def finish(self, tasks: Iterable[Any]) -> list[Any]:
        """Run until the tasks have ended, and return their results."""
        left = (tasks := list(tasks))[:]

        def are_done() -> bool:
            while left and left[-1].done():
                left.pop()
            return not left

        self.world.run_until(self.world.now_us + PATIENCE_S * SECOND, are_done)
        return [task.result() for task in tasks]

    def set_share(self, share: float) -> None:
        """Give each server so much of a core."""
        for core in self.pd, *self.stores:
            core.share = share


def _store(core: Core, config: Tables) -> StoreNode:
    ports = {name: f"{core.name}:{port}" for port, name in enumerate(("addr", "peer-addr", "status-addr"), 20160)}
    own = {"server": ports, "storage": {"data-dir": str(core.disk.directory)}, "pd": {"endpoints": [PD]}, **INSECURE}
    return StoreNode(load_store_settings(None, merge(config, own)), lambda _status: None)


async def _serve(core: Core, make: Any) -> None:
    core.server = make()
    await core.server.start()
