"""Runs several servers, each as a process that is started again when it ends, unless it was removed."""

import asyncio
import logging
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import NamedTuple

from flaredb.model.exits import REMOVED_FILE
from flaredb.rpc.log_event import log_event
from flaredb.support.parent import PARENT_FD_VARIABLE

PAUSE_S_MIN, PAUSE_S_MAX = 1.0, 60.0
"""Between the end of a process and its next start. It doubles while processes end within PAUSE_S_MAX."""

log = logging.getLogger(__name__)


class Command(NamedTuple):
    """How to run one server."""

    arguments: Sequence[str]
    data_dir: str
    while_removed: Callable[[], AbstractAsyncContextManager[None]] = nullcontext


def is_removed(data_dir: str) -> bool:
    """True if the data is that of a server that was removed from its cluster."""
    return os.path.exists(os.path.join(data_dir, REMOVED_FILE))


async def keep_running(commands: Sequence[Command]) -> int:
    """Run the commands until a signal stops this process, which they all get. A command that ends before is run again.

    Returns 0, or the status of a command that did not end well then.
    """
    group = _Group()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.add_signal_handler(number, group.send, number)
    try:
        statuses = await asyncio.gather(*(group.keep(number, command) for number, command in enumerate(commands, 1)))
    finally:
        group.close()
    # A server that is still loading, or has finished already, has no handler for the signal.
    return next((status for status in statuses if status not in (0, -signal.SIGTERM, -signal.SIGINT)), 0)


class _Group:
    """The processes that run now. They end with this process, however it ends (support/parent.py)."""

    def __init__(self) -> None:
        self._running: dict[int, asyncio.subprocess.Process] = {}
        self._stopped = asyncio.Event()
        self._parent_fd, self._lifeline_fd = os.pipe()

    def send(self, number: signal.Signals) -> None:
        """Pass on a signal. All but SIGHUP stop the group."""
        if number != signal.SIGHUP:
            self._stopped.set()
        for process in self._running.values():
            with suppress(ProcessLookupError):
                process.send_signal(number)

    async def keep(self, number: int, command: Command) -> int:
        """Run a command again and again until the group is stopped. Returns its last exit status."""
        pause_s = PAUSE_S_MIN
        while True:
            if is_removed(command.data_dir):
                message = "a server was removed from the cluster, and is not started while its directory exists"
                log_event(log, logging.WARNING, message, number=number, file=command.data_dir)
                async with command.while_removed():
                    while is_removed(command.data_dir) and not await self._stops_within(PAUSE_S_MIN):
                        pass
                if await self._stops_within(PAUSE_S_MIN):  # the directory may not be wholly deleted yet
                    return 0
            began_s = time.monotonic()
            status = await self._run(number, command.arguments)
            if is_removed(command.data_dir):
                continue
            if self._stopped.is_set():
                return status
            pause_s = PAUSE_S_MIN if time.monotonic() - began_s > PAUSE_S_MAX else pause_s
            message = "a server has ended, and is started again after a pause"
            log_event(log, logging.ERROR, message, number=number, exit_status=status, pause_s=pause_s)
            if await self._stops_within(pause_s):
                return status
            pause_s = min(2 * pause_s, PAUSE_S_MAX)

    async def _stops_within(self, seconds: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stopped.wait()
        return self._stopped.is_set()

    async def _run(self, number: int, command: Sequence[str]) -> int:
        environment = {**os.environ, PARENT_FD_VARIABLE: str(self._parent_fd)}
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            *("-P", "-m", "flaredb", *command),
            stdin=asyncio.subprocess.DEVNULL,
            env=environment,
            pass_fds=[self._parent_fd],
            process_group=0,
        )
        self._running[number] = process
        if self._stopped.is_set():
            process.terminate()
        try:
            return await process.wait()
        finally:
            del self._running[number]

    def close(self) -> None:
        """Release the pipe, which ends what still runs."""
        os.close(self._lifeline_fd)
        os.close(self._parent_fd)
