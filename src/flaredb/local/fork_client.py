"""Client of the fork server (fork_server.py): asks for servers, and hears how they end."""

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from flaredb.support.parent import REQUEST_BYTES_MAX

CAN_FORK = sys.platform == "linux"
"""On other systems, system libraries may not survive a fork."""

UNKNOWN_STATUS = 70
"""Exit status reported for a server whose real exit status was lost."""

FORK_DEADLINE_S = 60.0
LAST_WORD_S = 1.0


class ForkServerClient:
    """Runs the fork server and remembers what it reported about its children. Thread-safe."""

    def __init__(self, pass_fds: Sequence[int], log: IO[bytes]) -> None:
        """``pass_fds`` are inherited by every server. ``log`` gets the output of the fork server itself."""
        self._connection, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "flaredb.local.fork_server", str(theirs.fileno())],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=[theirs.fileno(), *pass_fds],
                process_group=0,
            )
        self._lock = threading.RLock()  # a signal's handler may come in between
        self._last_id = 0
        self._pids: dict[int, int] = {}
        self._statuses: dict[int, int] = {}
        self._is_gone = False

    def launch(
        self, name: str, arguments: Sequence[str], environment: Mapping[str, str], log: IO[bytes]
    ) -> ForkedProcess:
        """Start ``flaredb ARGUMENTS`` as a process called ``name``, with its output in ``log``.

        Errors: OSError if the fork server has ended, or if the request is larger than REQUEST_BYTES_MAX.
        """
        with self._lock:
            self._last_id += 1
            request = {
                "id": self._last_id,
                "name": name,
                "arguments": list(arguments),
                "environment": dict(environment),
                "directory": str(Path.cwd()),
            }
            packet = json.dumps(request).encode()
            if len(packet) > REQUEST_BYTES_MAX:
                raise OSError(f"{len(packet)} bytes of arguments and environment are more than {REQUEST_BYTES_MAX}")
            socket.send_fds(self._connection, [packet], [log.fileno()])
            return ForkedProcess(self, self._last_id)

    @property
    def pid(self) -> int:
        """The process id of the fork server itself."""
        return self._process.pid

    def is_gone(self) -> bool:
        """True once the fork server has ended."""
        return self._process.poll() is not None

    def pid_of(self, request_id: int) -> int:
        """Wait for the process id of a requested server; 0 if the fork server ended before it forked."""
        with self._lock:
            while request_id not in self._pids and self._hear(FORK_DEADLINE_S):
                pass
            return self._pids.get(request_id, 0)

    def status_of(self, request_id: int, timeout_s: float = 0.0) -> int | None:
        """The exit status of a server, -n if signal n ended it; None if it still runs after ``timeout_s``."""
        with self._lock:
            while request_id not in self._statuses:
                if not self._hear(timeout_s):
                    return UNKNOWN_STATUS if self._is_gone else None
            return self._statuses[request_id]

    def end_unless_forked(self) -> None:
        """End the fork server if it has not forked anything yet, instead of waiting until it has."""
        with self._lock:
            while self._hear(0.0):
                pass
            if self._pids or self._is_gone:
                return
            self._process.kill()
            self._process.wait()
            while self._hear(0.0):  # it may have forked just before its end
                pass
            for pid in self._pids.values():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)

    def close(self) -> None:
        """End the fork server, without waiting for servers that still run."""
        self._is_gone = True
        self._connection.close()
        self._process.kill()
        self._process.wait()

    def _hear(self, timeout_s: float) -> bool:
        """Read one answer; False if none arrived in time. Pre: the caller holds the lock."""
        if self._is_gone or not select.select([self._connection], [], [], timeout_s)[0]:
            return False
        try:
            packet = self._connection.recv(4096, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        except OSError:
            packet = b""
        if not packet:
            self._is_gone = True
            return False
        answer: dict[str, Any] = json.loads(packet)
        for name, known in (("pid", self._pids), ("status", self._statuses)):
            if name in answer:
                known[answer["id"]] = answer[name]
        return True


class ForkedProcess:
    """One server, with the part of subprocess.Popen's interface that :class:`~flaredb.local.processes.Child` uses."""

    def __init__(self, fork_server: ForkServerClient, request_id: int) -> None:
        self._fork_server = fork_server
        self._id = request_id

    @property
    def pid(self) -> int:
        """The process id; 0 if the server was never forked."""
        return self._fork_server.pid_of(self._id)

    def poll(self) -> int | None:
        """The exit status; None while the server runs."""
        return self._fork_server.status_of(self._id)

    def wait(self) -> int:
        """Wait for the end and return the exit status; UNKNOWN_STATUS if the fork server could not report it."""
        while (status := self._fork_server.status_of(self._id, LAST_WORD_S)) is None:
            if not _exists(self.pid):
                status = self._fork_server.status_of(self._id)
                return UNKNOWN_STATUS if status is None else status
        return status

    def send_signal(self, number: int) -> None:
        """Send a signal, unless the server has ended."""
        if self.poll() is None and (pid := self.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
