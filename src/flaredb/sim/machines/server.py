"""What the processes of stores and of PD have in common: a disk, a real server, and the ways in which that ends."""

import asyncio
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from flaredb.engine.base import EngineError
from flaredb.engine.memory import Keep
from flaredb.model.exits import EXIT_ENGINE_FAILED, EXIT_STATE_CORRUPT
from flaredb.model.pd_errors import PdError
from flaredb.server.store.node import EXIT_EXPELLED
from flaredb.sim.system.disk import Disk
from flaredb.sim.system.process import Process
from flaredb.sim.world import Clock, Violation
from flaredb.store.messages import RaftReceived, RequestsReceived

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

POWER_CUT = "power cut"


class ServerProcess(Process):
    """A store or a member of PD, over its restarts."""

    def __init__(self, cluster: SimCluster, name: str) -> None:
        options = cluster.options
        super().__init__(cluster.network, name, replace(options.costs, step=options.step_delay_us))
        self.cluster = cluster
        self._rng = self.world.rng(name)
        self.clock = Clock(self.world, self._rng.randrange(1_000, 1_000_000))
        self.disk = Disk(self, cluster.directory / name, options.disk, options.snapshot_chunk_us)
        self.server: Any = None
        """The real StoreNode or PdNode."""
        self.deaths = 0
        self.died_us = 0
        """Time of the last crash."""
        cluster.network.servers.add(name)

    def start(self) -> None:
        """Start a new process with the data on disk."""
        self.boot()
        self.world.trace(self.name, "start")
        self.loop.create_task(self._serve())

    async def _serve(self) -> None:
        try:
            self.server = self._make_server()
            await self.server.start()
        except (EngineError, PdError) as error:
            if self.loop.is_alive:
                self.die("synced" if isinstance(error, EngineError) else "all", self.plain(error))
        except Exception as error:
            self.loop.fail(error)

    def _make_server(self) -> Any:
        raise NotImplementedError

    def _forget_server(self) -> None:
        raise NotImplementedError

    def plain(self, text: object) -> str:
        """A text without the name of the temporary directory, which differs between runs."""
        return str(text).replace(f"{self.cluster.directory}/", "")

    def die(self, keep: Keep, why: str) -> None:
        """End the process. ``keep`` says which unsynced batches survive."""
        if not self.is_up:
            return
        self.kill(is_power_cut=why == POWER_CUT)
        self.deaths += 1
        self.died_us = self.world.now_us
        self._forget_server()
        kept, lost = self.disk.crash(keep)
        self.world.trace(self.name, "dies", f"{why}; of the unsynced batches {kept} kept, {lost} lost")
        self.cluster.restart_later(self)

    def terminate(self) -> asyncio.Task[None]:
        """Stop the server as SIGTERM does. The task ends only if nothing else ends the process first."""

        async def stop() -> None:
            try:
                await self.server.hand_over()
                await self.server.stop()
                self.die("all", "terminated")
            except Exception as error:
                self.loop.fail(error)

        return self.loop.create_task(stop())

    def exit(self, reason: str, exit_status: int) -> None:
        """The server stops itself. That is right after a fault of its disk or a refusal by PD, and a violation else."""
        is_damaged = exit_status == EXIT_STATE_CORRUPT and self.disk.bad_keys is not None
        if exit_status == EXIT_ENGINE_FAILED or is_damaged or (exit_status == EXIT_EXPELLED and not sys.exception()):
            self.die("prefix" if exit_status == EXIT_ENGINE_FAILED else "all", self.plain(reason))
        else:
            self.loop.fail(sys.exception() or Violation(f"{self.name} stops: {reason}"))

    def check(self, run_checks: Callable[..., None], *arguments: Any) -> None:
        """Run checks from within the server's code, which would take their error for one of its own."""
        if self.is_up:
            self.world.guarded(run_checks)(*arguments)

    def charge_step(self, inputs: list[Any], effects: list[Any]) -> None:
        """Let a step of the core take its time."""
        items = sum(map(_items_in, inputs))
        self.loop.spend(self.costs.step + self.costs.item * items)
        self.world.trace(self.name, "step", f"{len(inputs)} {len(effects)}")

    def expose_to_weather(self, submit: Callable[[Any], None], item: Any) -> None:
        """Give the core an input. Raft messages may be lost, doubled or delayed, which Raft has to tolerate."""
        for delay_us in self.network.raft_delays_us() if type(item) is RaftReceived else (0,):
            if delay_us:
                self.later(delay_us, partial(self.loop.call_soon, submit, item))
            else:
                submit(item)


def _items_in(item: Any) -> int:
    kind = type(item)
    return len(item.requests) if kind is RequestsReceived else len(item.envelopes) if kind is RaftReceived else 1
