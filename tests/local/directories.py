"""For tests of database directories: programs that use one, and the processes that serve it."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

from flaredb.local.waiting import wait_until
from tests.patience import HANG_S


def servers_of(directory):
    """Ids of the processes that serve a directory: they work in it."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.readlink(process / "cwd") == str(directory):
                found.append(int(process.name))
    return found


def kill_servers(directory):
    (pid,) = servers_of(directory)
    os.kill(pid, signal.SIGKILL)
    assert wait_until(lambda: pid not in servers_of(directory), HANG_S)


@contextlib.contextmanager
def running(*arguments):
    """A Python program in a process group of its own, as in a terminal."""
    pipe = subprocess.PIPE
    command = [sys.executable, "-u", *map(str, arguments)]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, process_group=0) as process:
        try:
            yield process
        finally:
            process.kill()
