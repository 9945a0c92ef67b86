"""Child processes that end with this one: start, watch, kill, restart, stop.

Each child writes its output to a log file and, once it serves, a ready file (server/ready_file.py). Children have
process groups of their own, so that Ctrl-C reaches this process only, which then stops them. Through a pipe they notice
the end of this process (support/parent.py).
"""

import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from types import TracebackType
from typing import IO, Any

from flaredb.local.fork_client import CAN_FORK, ForkedProcess, ForkServerClient
from flaredb.local.waiting import wait_until
from flaredb.model.errors import PORT_IN_USE, FlareDBError
from flaredb.support.parent import PARENT_FD_VARIABLE, PROCESSES_VARIABLE

LOG_LINES_SHOWN = 15
LOG_BYTES_SHOWN = 64 * 1024
STOP_DEADLINE_S = 30.0
"""Longer than a store may take to hand over its leaders (20 s)."""

Launch = Callable[[Mapping[str, str], IO[bytes]], ForkedProcess]
"""Starts a process with this environment, writing to this log."""


class ChildFailed(FlareDBError):
    """A child ended, or did not become ready in time; the message shows its last log lines."""

    @property
    def port_was_taken(self) -> bool:
        """True if another process took the port after it had been picked. Retry with other ports."""
        return PORT_IN_USE in str(self)


class Child:
    """One child process, which can be started again after its end.

    Invariant: at most one process runs; ``ready_path`` exists only if the current one has said that it serves.
    """

    def __init__(
        self,
        name: str,
        argv: Sequence[str],
        log_path: Path,
        ready_path: Path,
        parent_fd: int,
        at_once: signal.Signals = signal.SIGTERM,
    ) -> None:
        """``at_once``: the signal that stops the process without a handover."""
        self.name = name
        self.at_once = at_once
        self.log_path = log_path
        self.ready_path = ready_path
        self.environment: dict[str, str] = {}
        """Extra environment variables of the next start."""
        self.launch: Launch | None = None
        """A faster way to start the process than executing ``argv``; None if there is none."""

        self._argv = list(argv)
        self._parent_fd = parent_fd
        self._process: subprocess.Popen[bytes] | ForkedProcess | None = None

    @property
    def pid(self) -> int:
        """Id of the current or last process; 0 before the first start."""
        return self._process.pid if self._process else 0

    @property
    def exit_code(self) -> int | None:
        """None while running (or never started); -n for an end by signal n."""
        return self._process.poll() if self._process else None

    def is_running(self) -> bool:
        """True between a start and the end of that process."""
        return self._process is not None and self._process.poll() is None

    def start(self) -> None:
        """Start the process; its output is appended to the log file."""
        assert not self.is_running(), f"{self.name} runs already"
        self.ready_path.unlink(missing_ok=True)
        environment = {**os.environ, **self.environment, PARENT_FD_VARIABLE: str(self._parent_fd)}
        environment[PROCESSES_VARIABLE] = ""
        with self.log_path.open("ab") as log:
            # Variables such as LD_PRELOAD take effect only when a program is executed, not in a fork.
            if self.launch is not None and not self.environment:
                with contextlib.suppress(OSError):
                    self._process = self.launch(environment, log)
                    return
            self._process = subprocess.Popen(
                self._argv,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environment,
                pass_fds=[self._parent_fd],
                process_group=0,
            )

    def ready_facts(self) -> dict[str, Any] | None:
        """The content of the ready file; None if it does not exist yet.

        Errors: ChildFailed if the process has ended.
        """
        try:
            facts: dict[str, Any] = json.loads(self.ready_path.read_bytes())
            return facts
        except FileNotFoundError:
            if not self.is_running():
                raise ChildFailed(self.describe_end()) from None
            return None

    def wait_ready(self, deadline_s: float) -> dict[str, Any]:
        """Wait for the ready file and return its content.

        Errors: ChildFailed if the process ends before, or is not ready in ``deadline_s`` seconds.
        """
        if not wait_until(lambda: self.ready_facts() is not None, deadline_s):
            raise ChildFailed(
                f"{self.name} is not ready after {deadline_s:g} s; its last log lines:\n{self.log_tail()}"
            )
        facts = self.ready_facts()
        assert facts is not None
        return facts

    def send(self, number: signal.Signals) -> None:
        """Send a signal; nothing happens if the process has ended."""
        if self._process is not None:
            self._process.send_signal(number)

    def kill(self) -> None:
        """SIGKILL, and wait until the process is gone."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()

    def describe_end(self) -> str:
        """How the process ended, with its last log lines."""
        code = self.exit_code
        how = f"signal {-code} ({signal.strsignal(-code)})" if code is not None and code < 0 else f"exit code {code}"
        return f"{self.name} ended with {how}; its last log lines ({self.log_path}):\n{self.log_tail()}"

    def log_tail(self, lines_max: int = LOG_LINES_SHOWN) -> str:
        """The last lines of the log, indented."""
        try:
            with self.log_path.open("rb") as log:
                log.seek(-min(LOG_BYTES_SHOWN, log.seek(0, os.SEEK_END)), os.SEEK_END)
                text = log.read().decode(errors="replace")
        except FileNotFoundError:
            text = ""
        return "\n".join(f"  {line}" for line in text.splitlines()[-lines_max:]) or "  (the log is empty)"


class Processes:
    """A set of children that are stopped together. As a context manager it stops them at the end."""

    def __init__(self, directory: Path, *, forks: bool = CAN_FORK) -> None:
        """``forks``: start servers through a fork server, which is much faster."""
        self.children: dict[str, Child] = {}
        self._directory = directory
        self._parent_fd, self._lifeline_fd = os.pipe()
        self._forks = forks
        self._fork_server: ForkServerClient | None = None

    def add(self, name: str, argv: Sequence[str], at_once: signal.Signals = signal.SIGTERM) -> Child:
        """Add a child without starting it. Its log is NAME.log, its ready file NAME.ready."""
        assert name not in self.children, f"two children named {name}"
        log, ready = self._directory / f"{name}.log", self._directory / f"{name}.ready"
        child = Child(name, argv, log, ready, self._parent_fd, at_once)
        self.children[name] = child
        return child

    def add_flaredb(self, name: str, arguments: Sequence[str]) -> Child:
        """Add a child that runs this installation's ``flaredb`` with these arguments and a ready file."""
        ready = str(self._directory / f"{name}.ready")
        arguments = [*arguments, "--ready-file", ready]
        child = self.add(name, [sys.executable, "-P", "-m", "flaredb", *arguments], at_once=signal.SIGINT)
        if self._forks:

            def launch(environment: Mapping[str, str], log: IO[bytes]) -> ForkedProcess:
                if self._fork_server is None:
                    self._fork_server = ForkServerClient([self._parent_fd], log)
                return self._fork_server.launch(name, arguments, environment, log)

            child.launch = launch
        return child

    def running(self) -> list[Child]:
        """The children that have not ended, in the order they were added."""
        return [child for child in self.children.values() if child.is_running()]

    def stop(self, children: Iterable[Child], deadline_s: float = STOP_DEADLINE_S, *, at_once: bool = False) -> None:
        """Send SIGTERM to the children, and SIGKILL to those that still run after ``deadline_s`` seconds.

        ``at_once``: skip the handover of leaders that SIGTERM starts, because the whole cluster stops.

        Post: all have ended.
        """
        waited_for = list(children)
        for child in waited_for:
            child.send(child.at_once if at_once else signal.SIGTERM)
            child.send(signal.SIGCONT)
        wait_until(lambda: not any(child.is_running() for child in waited_for), deadline_s)
        for child in waited_for:
            child.kill()

    def kill_all(self) -> None:
        """Send SIGKILL to every child without waiting. Safe in a signal handler."""
        for child in self.children.values():
            child.send(signal.SIGKILL)

    def clear(self) -> None:
        """Stop the children, the first added last, and remove them from the set."""
        if self._fork_server is not None:
            self._fork_server.end_unless_forked()
            if self._fork_server.is_gone():
                self._fork_server.close()
                self._fork_server = None
        running = self.running()
        self.stop(running[1:], at_once=True)
        self.stop(running[:1], at_once=True)
        self.children.clear()

    def close(self) -> None:
        """Stop the children, the first added last, and release the pipe."""
        self.clear()
        if self._fork_server is not None:
            self._fork_server.close()
            self._fork_server = None
        for fd in (self._parent_fd, self._lifeline_fd):
            os.close(fd)

    def __enter__(self) -> Processes:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()
