"""Ends a child process when its parent ends.

The parent holds the writing end of a pipe and names the reading end in FLAREDB_PARENT_FD. However
the parent ends, the kernel closes its end of the pipe and the read returns.
"""

import os
import signal
import threading

PARENT_FD_VARIABLE = "FLAREDB_PARENT_FD"
PROCESSES_VARIABLE = "FLAREDB_PROCESSES"
"""The setting ``processes``. The stores of the demo and of test clusters do not inherit it."""

REQUEST_BYTES_MAX = 128 * 1024
"""Maximum size of a request to the fork server: arguments and environment of one server."""

GRACE_S = 5.0
"""How long an orderly stop may take before the process is ended at once."""


def end_with_parent() -> None:
    """Stop this process when its parent ends. Does nothing if FLAREDB_PARENT_FD is not set."""
    named = os.environ.pop(PARENT_FD_VARIABLE, "")
    if named.isdigit():
        threading.Thread(target=_wait_for_end, args=(int(named),), name="parent-watch", daemon=True).start()


def _wait_for_end(pipe_fd: int) -> None:
    try:
        while os.read(pipe_fd, 1):
            pass
    except OSError:
        return
    # Not SIGTERM: the other stores end as well, so no store is left that could take over leaders.
    os.kill(os.getpid(), signal.SIGINT)
    threading.Event().wait(GRACE_S)
    os._exit(1)
