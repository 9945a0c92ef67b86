"""One use of a database directory: keeps its servers running, and starts them when they are not.

What has to wait is a generator that yields between its attempts, so that threads and event loops share the code.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import time
import weakref
from collections.abc import Generator
from dataclasses import replace
from urllib.parse import quote

from flaredb.client.core.errors import ConnectionError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.directory import layout
from flaredb.client.directory.launch import BUSY, Launch
from flaredb.client.directory.locks import SERVERS, START, USERS, Locks, take
from flaredb.model.errors import ConfigError, FlareDBError
from flaredb.model.pd_errors import PdAbsent
from flaredb.rpc.pd_leader import MovingEndpoints

Waiting = Generator[None, None, None]

POLL_S = 0.005
START_S = 120.0
"""After a crash, the store first reads its write-ahead log."""

STARTER_S = 2.0
"""For so long another user is left to start the servers. It may have been suspended."""

STOP_S = 30.0
RETRY_S_MIN, RETRY_S_MAX = 1.0, 30.0
"""Pause before servers that could not be started are tried again."""


class Directory:
    """A database directory that this process has open. Its servers run for as long as any process has."""

    def __init__(self, path: str, *, create: bool = True) -> None:
        """Check the directory, or make it. Nothing is started yet. Errors: ConfigError."""
        self.path = layout.claim(path, create=create)
        self.certificates = layout.client_files(self.path)
        try:
            self.cluster = layout.read_marker(self.path).cluster
            """The addresses of PD if the database has grown into a cluster; this process starts nothing then."""
            self._locks = Locks(self.path / layout.RUN)
            self._fds = [self._locks.fd]
            self._release = weakref.finalize(self, _close_all, self._fds)
            self._release.atexit = False  # other handlers may still use the database
            self._share = self._locks.open(USERS)
        except OSError as error:
            raise layout.unusable(self.path, error) from error
        self._fds.append(self._share)
        self._address = ""
        self._is_closed = False
        self._failure = ""
        self._retry_at_s = 0.0
        self._retry_s = RETRY_S_MIN

    def client_options(self, options: ClientOptions) -> ClientOptions:
        """``options`` for a client that follows the servers over restarts, and starts them if they have ended."""
        files = self.certificates
        endpoints = self.cluster or MovingEndpoints(str(self.path), self._locate)
        return replace(options, endpoints=endpoints, ca=files["ca"], cert=files["cert"], key=files["key"])

    @property
    def url(self) -> str:
        """The address and certificates of the servers that run now. Pre: they were started."""
        named = "&".join(f"{name}={quote(path)}" for name, path in self.certificates.items())
        return f"flaredb://{','.join(self.cluster) or self._address}/?{named}"

    def starting(self) -> Waiting:
        """Wait until the servers serve, and start them if nobody does. Errors: ConnectionError, ConfigError."""
        end_s = time.monotonic() + START_S
        try:
            with contextlib.closing(self._starting()) as attempts:
                for _ in attempts:
                    if time.monotonic() > end_s:
                        raise self._cannot_start(f"they are not ready after {START_S:g} s; see {layout.LOG} there")
                    yield
                    self._check_open()
        except OSError as error:
            if isinstance(error, FlareDBError):
                raise
            raise self._cannot_start(str(error)) from error

    def _starting(self) -> Waiting:
        self._check_open()
        if self.cluster:
            return
        while not take(self._share, fcntl.LOCK_SH):  # the former servers are stopping
            yield
        patient_until_s = time.monotonic() + STARTER_S
        while not self._is_serving():
            self._check_unchanged()
            with self._locks.trying(START) as is_mine:
                if (is_mine or time.monotonic() > patient_until_s) and self._locks.is_free(SERVERS):
                    yield from self._launching()
                    continue
            yield

    def _launching(self) -> Waiting:
        with contextlib.closing(Launch(self.path)) as launch:
            while not self._is_serving():
                yield
                failure = launch.failure()
                if failure == BUSY:
                    return
                if failure is not None:
                    raise self._cannot_start(failure)

    def _is_serving(self) -> bool:
        address = self._locks.address()
        self._address = address or self._address
        return bool(address)

    def _check_open(self) -> None:
        if self._is_closed:
            raise self._cannot_start("the database was closed")

    def _check_unchanged(self) -> None:
        """Errors: ConfigError unless the path still leads to the database that was opened."""
        run = self.path / layout.RUN
        if not (run.exists() and os.path.samestat(run.stat(), os.fstat(self._locks.fd))):
            raise ConfigError(f"the database {self.path} was moved or deleted while it was open: open it again")
        if layout.read_marker(self.path).cluster:
            raise ConfigError(f"the database {self.path} has grown into a cluster: open it again")

    def _cannot_start(self, reason: str) -> ConnectionError:
        return ConnectionError(f"the servers of {self.path} cannot be started: {reason}")

    async def _locate(self) -> str:
        """PD's address, for each search of the client. Errors: PdAbsent."""
        if time.monotonic() < self._retry_at_s and (self._is_closed or not self._is_serving()):
            raise PdAbsent(self._failure)
        try:
            await wait_async(self.starting())
        except FlareDBError as error:
            self._failure, self._retry_at_s = str(error), time.monotonic() + self._retry_s
            self._retry_s = min(2 * self._retry_s, RETRY_S_MAX)
            raise PdAbsent(self._failure) from error
        self._retry_s = RETRY_S_MIN
        return self._address

    def closing(self) -> Waiting:
        """End this use. If it was the last one, wait until the servers have ended and the files are at rest."""
        if self._is_closed:
            return
        self._is_closed = True
        os.close(self._fds.pop())  # not LOCK_UN, which would take the share from forked processes too
        end_s = time.monotonic() + STOP_S
        with contextlib.suppress(OSError):  # the directory is gone
            while not (self.cluster or self._locks.is_free(SERVERS) or self._locks.has_users()):
                if time.monotonic() > end_s:
                    break
                yield
        self._release()


def _close_all(fds: list[int]) -> None:
    for fd in fds:
        os.close(fd)


def wait(waiting: Waiting) -> None:
    """Wait in this thread."""
    with contextlib.closing(waiting):
        for _ in waiting:
            time.sleep(POLL_S)  # noqa: TID251  # other processes give no sign


async def wait_async(waiting: Waiting) -> None:
    """Wait on the running event loop."""
    import asyncio

    with contextlib.closing(waiting):
        for _ in waiting:
            await asyncio.sleep(POLL_S)
