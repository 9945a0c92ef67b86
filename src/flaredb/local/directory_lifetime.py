"""When the servers of a directory end (docs/design/deploy.md). They repair nothing: users that remain start new ones.

| what happens                                          | they end                                  |
|-------------------------------------------------------|-------------------------------------------|
| the last user has gone                                | in order                                  |
| a signal asks for it                                  | in order, but not before LINGER_S         |
| the directory was moved, or a helper file was removed | in order                                  |
| the data was deleted or replaced                      | at once, and write nothing more           |
| any of these before they serve                        | at once                                   |
"""

import contextlib
import fcntl
import math
import os
import select
import signal
import stat
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from flaredb.client.directory import layout
from flaredb.client.directory.launch import ASKING_SIGNALS, BUSY, IGNORED_SIGNALS
from flaredb.client.directory.locks import ADDRESS, SERVERS, USERS, Locks

POLL_S = 0.25
LINGER_S = 30.0
"""A service manager signals a program and its servers together, and the program still has its last writes to make."""

STOP_S = 20.0
"""After this time a stop is cut short. What was acknowledged is on disk."""


class Lifetime:
    """Watches users, signals and files, in threads of its own."""

    def __init__(self, locks: Locks) -> None:
        """Pre: in the main thread."""
        self._locks = locks
        self.is_unused = False
        """True once the last user has gone."""
        self.stop_s = STOP_S
        self._stop: Callable[[], object] | None = None
        self._stop_at_s = math.inf
        self._helpers: dict[str, object] = {}
        self._data: list[_Data] = []
        for number in IGNORED_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        for number in ASKING_SIGNALS:
            signal.signal(number, self._on_signal)
            signal.siginterrupt(number, False)

    def begin(self) -> None:
        """Begin to wait for the last user's end. Pre: this process has the lock SERVERS. Errors: OSError."""
        self._users = self._locks.open(USERS)
        self._note(os.getcwd(), *(self._locks.run / name for name in (USERS, SERVERS)))
        threading.Thread(target=self._await_last_user, name="users", daemon=True).start()

    def serve(self, address: str, stop: Callable[[], object]) -> None:
        """Tell the users ``address``. From now on ``stop`` is called, in any thread, to end in order."""
        self._data = [_Data(part) for part in (layout.STORE, layout.PD)]
        self._stop = stop
        self._locks.publish(address)
        engine_locks = (f"{part}/LOCK" for part in (layout.STORE, layout.PD))
        self._note(self._locks.run / ADDRESS, layout.IDENTITY, *engine_locks, *layout.client_files(Path()).values())
        threading.Thread(target=self._watch, name="files", daemon=True).start()

    def check_store(self) -> None:
        """End the process if the store's files were replaced. It is called before each write is acknowledged."""
        self._check(self._data[:1])

    def _check(self, parts: list[_Data]) -> None:
        for data in parts:
            if data.is_replaced():
                with contextlib.suppress(OSError):
                    os.utime(layout.IDENTITY)  # so all users learn of it, and none starts servers on half a copy
                end(1, f"the files in {data.part}/ were deleted or replaced while the servers ran")

    def _note(self, *paths: str | Path) -> None:
        self._helpers.update((str(path), _version(path)) for path in paths)

    def _on_signal(self, _number: int, _frame: object) -> None:
        self._stop_at_s = min(self._stop_at_s, time.monotonic() + LINGER_S)

    def _await_last_user(self) -> None:
        """The lock is kept to the end of the process, so a new user waits and then starts new servers."""
        fcntl.flock(self._users, fcntl.LOCK_EX)
        self.is_unused = True
        self._end_in_order("")

    def _watch(self) -> None:
        """A missing file counts at the second poll: if all are being deleted, a stop in order would write new ones."""
        missed, lacks_log = "", False
        while time.monotonic() < self._stop_at_s:
            _pause(POLL_S)
            self._check(self._data)
            missed_before, missed = missed, self._missing()
            if missed and missed_before:
                self._end_in_order(f"{missed} was moved, removed or replaced")
            lacked_log, lacks_log = lacks_log, not _is_log_in_place()
            if lacks_log and lacked_log and not missed:
                open_log()
        self._end_in_order("a signal has asked for it")

    def _missing(self) -> str:
        changed = [path for path, version in self._helpers.items() if not version or _version(path) != version]
        changed += [f"the write-ahead log in {data.part}/" for data in self._data if not data.has_log()]
        if _version(layout.MARKER) is None:
            changed.append(layout.MARKER)
        return changed[0] if changed else ""

    def _end_in_order(self, reason: str) -> NoReturn:
        if self._stop is None:
            end(0, BUSY)
        self._check(self._data)
        self._locks.withdraw()
        if reason:
            open_log()  # it may have been removed
            _say(2, f"the servers stop: {reason}")
        self._stop()
        waited_s = 0.0
        while waited_s < self.stop_s:
            _pause(POLL_S)
            waited_s += POLL_S
            self._check(self._data)
        os._exit(1)


class _Data:
    """The files of one engine. Every copy that is put in their place brings another file CURRENT."""

    def __init__(self, part: str) -> None:
        self.part = part
        self._current, self._identity = f"{part}/CURRENT", f"{part}/IDENTITY"
        self._identity_version = layout.version_of(self._identity)
        self._seen = (layout.version_of(self._current), self._manifest())
        self._logged: object = None

    def is_replaced(self) -> bool:
        """True unless CURRENT is unchanged, or the engine itself has gone on to a later manifest."""
        try:
            version = layout.version_of(self._current)
            if version == self._seen[0]:
                return False
            if version is None or layout.version_of(self._identity) != self._identity_version:
                return True
            seen, now = self._seen, (version, self._manifest())
        except OSError:
            return False  # the engine meets the same error
        self._seen = now if now[1] > seen[1] else seen
        return self._seen != now

    def has_log(self) -> bool:
        """False if the write-ahead log was taken for a log of messages, and removed. A stop saves what it held."""
        with contextlib.suppress(OSError):
            if (version := layout.version_of(self.part)) != self._logged:
                if not any(name.endswith(".log") for name in os.listdir(self.part)):
                    return False
                self._logged = version
        return True

    def _manifest(self) -> int:
        number = Path(self._current).read_bytes().strip().removeprefix(b"MANIFEST-")
        return int(number) if number.isdigit() else 0


def end(status: int, reason: str = "") -> NoReturn:
    """End the process. ``reason`` goes to the starter, if it still listens, and to the log."""
    if logging := sys.modules.get("logging"):
        logging.shutdown()
    if reason:
        for fd in (1,) if reason == BUSY else (2, 1):
            _say(fd, reason)
    os._exit(status)


def open_log() -> None:
    """Send standard error, which is the log, to the file of that name. If that fails, it goes on where it was."""
    with contextlib.suppress(OSError), open(layout.LOG, "ab") as log:
        os.dup2(log.fileno(), 2)


def _is_log_in_place() -> bool:
    with contextlib.suppress(OSError):
        return os.path.samestat(os.stat(layout.LOG), os.fstat(2))
    return False


def _say(fd: int, line: str) -> None:
    with contextlib.suppress(OSError):
        os.write(fd, f"{line}\n".encode(errors="replace"))


def _version(path: str | Path) -> object:
    with contextlib.suppress(OSError):
        found = os.stat(path)
        return found.st_dev, found.st_ino, 0 if stat.S_ISDIR(found.st_mode) else found.st_mtime_ns
    return None


def _pause(duration_s: float) -> None:
    select.select((), (), (), duration_s)  # libfaketime, which a program under test passes on, breaks time.sleep
