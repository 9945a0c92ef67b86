"""Several stores on one machine: a process for each, started again when it ends.

A store works in one thread, so a machine with several cores needs several. This process only watches them.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import socket
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from flaredb.model.errors import ConfigError
from flaredb.parent import PARENT_FD_VARIABLE
from flaredb.rpc.log_event import log_event
from flaredb.server.settings.addresses import check_ports_differ, shifted
from flaredb.server.settings.settings import StoreSettings

PAUSE_S_MIN, PAUSE_S_MAX = 1.0, 60.0
"""Between the end of a process and its next start. It doubles while processes end within PAUSE_S_MAX."""

log = logging.getLogger(__name__)


def flags_of(settings: StoreSettings, number: int) -> dict[str, str]:
    """The flags by which store ``number``, from 1, differs from ``settings``.

    Each has ports, a data directory and files of its own. All have the label ``host``, so that PD places the replicas
    of a region on different machines.
    """
    server = settings.server
    addresses = {
        "addr": server.addr,
        "advertise-addr": server.advertise_addr,
        "status-addr": server.status_addr,
        "advertise-status-addr": server.advertise_status_addr,
        "peer-addr": server.peer_addr,
        "advertise-peer-addr": server.advertise_peer_addr,
    }
    flags = {name: shifted(text, number - 1, f"server.{name}") for name, text in addresses.items() if text}
    flags["data-dir"] = str(Path(settings.storage.data_dir) / f"store-{number}")
    files = {"log-file": settings.log.file.filename, "ready-file": settings.ready_file}
    for name, file in files.items():
        if file:
            flags[name] = str(Path(file).with_stem(f"{Path(file).stem}-{number}"))
    if "host" not in server.labels:
        labels = {**server.labels, "host": socket.gethostname()}
        flags["labels"] = ",".join(f"{name}={value}" for name, value in labels.items())
    return flags


def check_single(settings: StoreSettings) -> None:
    """Errors: ConfigError if the data directory belongs to several stores, as when --processes was forgotten."""
    directory = Path(settings.storage.data_dir)
    if numbers := _stores_in(directory):
        raise ConfigError(
            f"{directory} has the data of several stores ({_names(numbers)}): start them with "
            f"--processes {numbers[-1]}, or give a new store a --data-dir of its own"
        )


def check(settings: StoreSettings, count: int) -> None:
    """Errors: ConfigError if two stores would use the same port, or the directory has data of other stores."""
    directory = Path(settings.storage.data_dir)
    numbers = _stores_in(directory)
    if (directory / "CURRENT").exists():
        _refuse_single_store(directory, numbers)
    if numbers and numbers[-1] > count:
        others = [number for number in numbers if number > count]
        raise ConfigError(
            f"{directory} also has the data of {_names(others)}: start with --processes {numbers[-1]}; to have fewer "
            "stores, remove these from the cluster first (flaredb ctl store delete), then delete their directories"
        )
    listeners = {"server.addr": settings.server.addr, "server.status-addr": settings.server.status_addr}
    listeners["server.peer-addr"] = settings.peer_addr
    check_ports_differ(
        {
            f"{name} of store {number}": shifted(address, number - 1, name)
            for number in range(1, count + 1)
            for name, address in listeners.items()
        }
    )


def _refuse_single_store(directory: Path, numbers: list[int]) -> None:
    """Say how the data of a single store in ``directory`` is kept. It must not overwrite that of another store."""
    if not numbers:
        raise ConfigError(
            f"{directory} has the data of a single store: stop it, and move its files to {directory / 'store-1'}"
        )
    free = numbers[-1] + 1
    raise ConfigError(
        f"{directory} has the data of one more store beside {_names(numbers)}, as after a start without --processes: "
        "stop it, move its files (all but the directories store-N) to the new directory "
        f"{directory / f'store-{free}'}, and start with --processes {free}"
    )


def _stores_in(directory: Path) -> list[int]:
    """Numbers of the stores that have files in ``directory``, ascending."""
    names = (path.parent.name.removeprefix("store-") for path in directory.glob("store-*/*"))
    return sorted({int(name) for name in names if name.isdecimal()})


def _names(numbers: list[int]) -> str:
    return ", ".join(f"store-{number}" for number in numbers)


async def keep_running(commands: Sequence[Sequence[str]]) -> int:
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
    return next((status for status in statuses if status), 0)


class _Group:
    """The processes that run now. They end with this process, however it ends (flaredb/parent.py)."""

    def __init__(self) -> None:
        self._running: dict[int, asyncio.subprocess.Process] = {}
        self._stopped = asyncio.Event()
        self._parent_fd, self._lifeline_fd = os.pipe()

    def send(self, number: signal.Signals) -> None:
        """Pass on a signal. All but SIGHUP stop the group."""
        if number != signal.SIGHUP:
            self._stopped.set()
        for process in self._running.values():
            process.send_signal(number)

    async def keep(self, number: int, command: Sequence[str]) -> int:
        """Run a command again and again until the group is stopped. Returns its last exit status."""
        pause_s = PAUSE_S_MIN
        while True:
            began_s = time.monotonic()
            status = await self._run(number, command)
            if self._stopped.is_set():
                return status
            pause_s = PAUSE_S_MIN if time.monotonic() - began_s > PAUSE_S_MAX else pause_s
            message = "a server has ended, and is started again after a pause"
            log_event(log, logging.ERROR, message, number=number, exit_status=status, pause_s=pause_s)
            try:
                async with asyncio.timeout(pause_s):
                    await self._stopped.wait()
                    return status
            except TimeoutError:
                pause_s = min(2 * pause_s, PAUSE_S_MAX)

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
