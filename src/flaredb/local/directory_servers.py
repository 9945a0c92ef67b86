"""The program that serves a database directory: PD and one store in one process, until the last user has gone (ADR 58).

client/directory/launch.py starts it in the directory. All its paths are relative, so it stays with its files if the
directory is moved, and never writes into another one that takes the name.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import os
import signal
import sys
import threading
import time
from pathlib import Path
from typing import NoReturn

from flaredb.client.directory import layout
from flaredb.client.directory.launch import BUSY
from flaredb.client.directory.locks import SERVERS, USERS, Locks, take
from flaredb.local.waiting import wait_until
from flaredb.model.errors import FlareDBError

HERE = Path()
PROBE_S = 0.2
"""Users hold the servers' lock for a moment to see whether it is free."""

STOP_S = 20.0
"""After this time a stop is cut short. What was acknowledged is on disk."""


def main() -> NoReturn:
    """Serve the working directory, and end the process."""
    os.umask(0o077)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # these are inherited from the application
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with contextlib.suppress(OSError):
        Path("/proc/self/comm").write_text("flaredb servers", encoding="utf-8")
    status = 1
    try:
        locks = Locks(layout.RUN)
        own = locks.open(SERVERS)
        if not wait_until(lambda: take(own, fcntl.LOCK_EX), PROBE_S):
            raise FlareDBError(BUSY)
        threading.Thread(target=_stop_after_last_user, args=(locks,), name="users", daemon=True).start()
        _check_whole()
        gc.disable()
        from flaredb.local.lone_node import serve

        gc.freeze()
        gc.enable()
        status = serve(locks)
    except (FlareDBError, OSError) as error:
        _say(" ".join(str(error).split()))
    if logging := sys.modules.get("logging"):
        logging.shutdown()
    os._exit(status)  # the last user waits for this


def _say(reason: str) -> None:
    """Tell the starter, if it still listens, and the log."""
    for fd in (1,) if reason == BUSY else (2, 1):
        with contextlib.suppress(OSError):
            os.write(fd, f"{reason}\n".encode(errors="replace"))


def _check_whole() -> None:
    """Errors: FlareDBError if a part is missing, in whose place a server would begin an empty one."""
    marker = layout.read_marker(HERE)
    if marker.cluster:
        raise FlareDBError("the database has grown into a cluster: open it again")
    for part in (layout.PD, layout.STORE):
        if marker.has_served and not (HERE / part / "CURRENT").exists():
            raise FlareDBError(f"the data in {part}/ is missing: put it back, or restore a backup into a new directory")


def _stop_after_last_user(locks: Locks) -> None:
    """The lock is kept to the end of the process, so a new user waits and then starts new servers."""
    fcntl.flock(locks.open(USERS), fcntl.LOCK_EX)
    locks.withdraw()
    os.kill(os.getpid(), signal.SIGINT)
    time.sleep(STOP_S)  # noqa: TID251  # a thread of its own
    os._exit(1)
