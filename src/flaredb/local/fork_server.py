"""A process that imports the servers' modules once, and forks for each server that a client requests.

A server spends most of its start on imports, nearly a second of CPU. Without the fork server, each of the four
processes of a small cluster would repeat them. The other end is :mod:`flaredb.local.fork_client`. Messages are JSON
objects, one in a packet:

    request  {"id": 1, "name": "store-1", "arguments": ["server", ...], "environment": {...}, "directory": "/..."},
             with the log's descriptor
    answers  {"id": 1, "pid": 4711}, and once it has ended {"id": 1, "status": 0}; -n: by signal n

Forking is safe only while the process has a single thread, so nothing here may start another. The fork server ends when
its client does, and so do the servers (:mod:`flaredb.support.parent`).
"""

import contextlib
import importlib
import json
import os
import selectors
import signal
import socket
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from flaredb.support.parent import REQUEST_BYTES_MAX

SERVER_MODULES = (
    "flaredb.cli.flags",
    "flaredb.cli.main",
    "flaredb.cli.pd_command",
    "flaredb.cli.server_command",
    "flaredb.cli.serving",
    "flaredb.server.exit_advice",
    "flaredb.server.pd.node",
    "flaredb.server.store.node",
)
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


class ForkServer:
    """Forks servers and reports how they end."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._id_of: dict[int, int] = {}
        """Process id -> request id, for every child that runs."""

        self._woken, self._waker = socket.socketpair()
        self._selector = selectors.DefaultSelector()

    def run(self) -> list[str] | None:
        """Serve requests until the client disconnects, then return None.

        In every forked child it returns the command line that the child must run.
        """
        self._woken.setblocking(False)
        self._waker.setblocking(False)
        signal.signal(signal.SIGCHLD, lambda _number, _frame: None)
        signal.set_wakeup_fd(self._waker.fileno(), warn_on_full_buffer=False)
        self._selector.register(self._connection, selectors.EVENT_READ)
        self._selector.register(self._woken, selectors.EVENT_READ)
        while True:
            ready = {key.fileobj for key, _ in self._selector.select()}
            if self._woken in ready:
                self._woken.recv(4096)
                self._reap()
            if self._connection in ready:
                packet, descriptors, _, _ = socket.recv_fds(self._connection, REQUEST_BYTES_MAX, 1)
                if not packet:
                    return None
                if (arguments := self._fork(json.loads(packet), *descriptors)) is not None:
                    return arguments

    def _fork(self, request: Mapping[str, Any], log_fd: int) -> list[str] | None:
        """Fork. Returns the arguments in the child, None in the fork server."""
        # After a fork, Python drops signals that the child has received but not handled. So they stay blocked until the
        # child has its default handlers.
        signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
        if pid := os.fork():
            signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
            os.close(log_fd)
            self._id_of[pid] = request["id"]
            self._say(id=request["id"], pid=pid)
            return None
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGCHLD, *STOP_SIGNALS):
            signal.signal(number, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
        self._selector.close()
        for end in (self._connection, self._woken, self._waker):
            end.close()
        os.setpgid(0, 0)
        for stream in (sys.stdout, sys.stderr):
            os.dup2(log_fd, stream.fileno())
        os.close(log_fd)
        os.chdir(request["directory"])
        os.environ.clear()
        os.environ.update(request["environment"])
        Path("/proc/self/comm").write_text(f"flaredb {request['name']}", encoding="utf-8")
        return list(request["arguments"])

    def _reap(self) -> None:
        while self._id_of:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if not pid:
                return
            self._say(id=self._id_of.pop(pid), status=os.waitstatus_to_exitcode(status))

    def _say(self, **answer: int) -> None:
        with contextlib.suppress(OSError):  # the client has gone: the next read reports that
            self._connection.send(json.dumps(answer).encode())


def main() -> None:
    """``python -m flaredb.local.fork_server FD``; FD is one end of a pair of sockets that keep packets apart."""
    with socket.socket(fileno=int(sys.argv[1])) as connection:
        _import_servers()
        arguments = ForkServer(connection).run()
    if arguments is not None:
        from flaredb.cli.main import main as flaredb

        sys.argv = ["flaredb", *arguments]
        flaredb()


def _import_servers() -> None:
    from flaredb.cli.startup import begin_process, loading

    begin_process()
    with loading():
        # What ``flaredb pd`` and ``flaredb server`` import until they serve.
        for name in SERVER_MODULES:
            importlib.import_module(name)
        from flaredb.server.kept_code import import_libraries
        from flaredb.server.pd.gc_worker import load_client

        import_libraries()
        load_client()


if __name__ == "__main__":
    main()
