"""One fork server for all clusters that a pytest process starts.

A cluster of its own pays nearly a second of CPU for the imports of its fork server. Here they are paid once.
"""

import os
import sys
import threading

from flaredb.local.fork_client import ForkServerClient
from flaredb.support.parent import PARENT_FD_VARIABLE


class SharedForkServer(ForkServerClient):
    """Outlives the clusters that use it. They stop their servers; any that remain end with this process."""

    def __init__(self, log):
        self._parent_fd, self._lifeline_fd = os.pipe()
        super().__init__([self._parent_fd], log)

    def launch(self, name, arguments, environment, log):
        return super().launch(name, arguments, {**environment, PARENT_FD_VARIABLE: str(self._parent_fd)}, log)

    def end_unless_forked(self):
        pass

    def close(self):
        pass

    def end(self):
        super().close()
        os.close(self._parent_fd)
        os.close(self._lifeline_fd)


class ForkServers:
    """Takes the place of the class ForkServerClient."""

    def __init__(self, log):
        self._log = log
        self._usual = _surroundings()
        self._shared = None
        self._lock = threading.Lock()

    def __call__(self, pass_fds, log):
        if _surroundings() != self._usual:
            return ForkServerClient(pass_fds, log)
        with self._lock:
            if self._shared is None or self._shared.is_gone():
                self.close()
                self._shared = SharedForkServer(self._log)
            return self._shared

    def close(self):
        if self._shared is not None:
            self._shared.end()


def _surroundings():
    """What a new fork server would start with. A test that changes it gets a fork server of its own."""
    read_at_start = {name: value for name, value in os.environ.items() if name.startswith(("PYTHON", "LD_"))}
    return os.getpid(), sys.executable, read_at_start
