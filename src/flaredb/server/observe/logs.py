"""Logging of the server processes, on the standard library's loggers: fields, levels, repeated lines, the file.

Modules write ``log_event(log, logging.INFO, "leader changed", region_id=7, term=9)``. The line is formatted at once and
written by a thread of its own: a slow disk never holds up the event loop. When the thread is too far behind, lines are
dropped and counted, and the log says so.

One spelling per field (tests/tidy holds the code to this table):

    address             host:port that a process serves, or that a call went to
    advice              what to do about it
    author              who gave a command: the name in the certificate, and the address
    change              what an operator of PD changes
    cluster_id          the cluster
    copy_address        host:port of a process with a copy of a store's data directory
    count               how many of what the message names
    disk_ms             how long syncs of the disk took meanwhile
    error               what went wrong, as text
    exit_status         status the process ends with
    file                a path
    index               position in a region's Raft log
    key                 a key, as a Python bytes literal
    leader_id           peer that leads the region; 0: none known
    level               a log level
    limit               the bound that was reached
    member              name of a member of PD, or its id
    message_type        kind of a Raft message
    method              gRPC method or HTTP path
    number              which of the stores of flaredb server --processes
    operator            name of an operator of PD
    pause_s             seconds until the next attempt
    peer_address        host:port for Raft traffic between stores
    peer_id             replica of a region
    range               keys [start, end) of a region
    reason              why, in words
    region_id           region
    region_ids          several regions
    regions             how many regions
    replaced_by         store that has the place of another one
    safe_point          timestamp below which no transaction reads
    scheduler           name of a scheduler of PD
    setting             configuration key
    signal              name of a Unix signal
    size_bytes          size of what the message names
    stack               stack of an exception
    status_address      host:port of the HTTP status server
    steps_ms            how long the store worked meanwhile, for whatever requests
    store_id            store
    suppressed          like lines left out since the last one (once_per)
    sync                how the WAL is synced: inline or thread
    task                name of a background task
    term                Raft term
    took_ms             how long it took
    version             version of the software
    waits_for           what a new cluster still needs
"""

import logging
import os
import stat
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, TextIO

from flaredb.model.errors import ConfigError
from flaredb.rpc.log_event import log_event as log_event
from flaredb.server.observe.log_format import LEVEL_NAMES, TRACE, JsonFormatter, Redaction, TextFormatter

LEVELS = {name.lower(): number for number, name in LEVEL_NAMES.items()}
"""Level names of settings and of PUT /log-level, and their numbers."""

PENDING_CHARACTERS_MAX = 4 * 1024 * 1024
FLUSH_SECONDS_MAX = 2.0
_REPEATED_KINDS_MAX = 1024

FULL_DISK_BYTES = 4 * 1024 * 1024
FULL_DISK_GROWTH_BYTES = 32 * 1024
"""With less than the first free, a log file grows only to the next multiple of the second, however often its process
starts: the free space may be what a ballast has given up. The reason for a stop is still written."""

_OURS = "flaredb"
_active: BufferedHandler | None = None


def setup_logging(
    level: str,
    file: str | None = None,
    format: str = "text",
    stream: TextIO | None = None,
    redaction: Redaction = "off",
) -> BufferedHandler:
    """Send all logging of this process to ``file`` (appended), else to ``stream``, else to standard error.

    ``level`` (one of LEVELS) applies to FlareDB's loggers; libraries log warnings and errors only. A second call
    replaces the first. ``format`` is "text" or "json". ``redaction`` applies to keys and values of users.

    Errors: ConfigError naming the setting for a level or format that does not exist and a file that cannot be opened.
    """
    global _active
    _check_choice("log.level", level, LEVELS)
    formatters: dict[str, Callable[[Redaction], logging.Formatter]] = {"text": TextFormatter, "json": JsonFormatter}
    _check_choice("log.format", format, formatters)
    handler = BufferedHandler(_open(file) if file else stream or sys.stderr, file or "")
    handler.setFormatter(formatters[format](redaction))
    root = logging.getLogger()
    if _active is not None:
        root.removeHandler(_active)
        _active.close()
    _active = handler
    root.addHandler(handler)
    logging.captureWarnings(True)
    set_level(level)
    return handler


def reopen_log() -> None:
    """Reopen the log file if it was renamed or removed. Log rotation requests this by SIGHUP."""
    if _active is not None:
        _active.reopen()


def set_level(level: str) -> None:
    """Change the level while the process runs. Errors: ConfigError for a name that is no level."""
    _check_choice("log.level", level, LEVELS)
    logging.getLogger(_OURS).setLevel(LEVELS[level])
    logging.getLogger().setLevel(max(LEVELS[level], logging.WARNING))


class once_per:  # noqa: N801 - reads as a phrase where it is used
    """Limits repeated lines to one per ``seconds``. The next line tells how many were suppressed.

        unreached = once_per(10, by=("store_id",))
        unreached.log(log, logging.WARNING, "store unreached", store_id=2)

    Lines are alike if message and the values of the fields named in ``by`` are equal. The number of kinds remembered is
    bounded; the oldest are forgotten first.
    """

    def __init__(self, seconds: float, by: tuple[str, ...] = (), now_s: Callable[[], float] = time.monotonic) -> None:
        self._interval_s = seconds
        self._by = by
        self._now_s = now_s
        self._kinds: dict[tuple[Any, ...], tuple[float, int]] = {}
        """(when the next line may be written, lines left out since the last)."""

    def log(self, logger: logging.Logger, level: int, message: str, **fields: Any) -> None:
        """Like log_event, unless a line of the same kind was written recently."""
        if not logger.isEnabledFor(level):
            return
        kind = (message, *(fields.get(name) for name in self._by))
        now_s = self._now_s()
        next_s, suppressed = self._kinds.pop(kind, (now_s, 0))
        if now_s < next_s:
            self._kinds[kind] = (next_s, suppressed + 1)
            return
        while len(self._kinds) >= _REPEATED_KINDS_MAX:
            del self._kinds[next(iter(self._kinds))]
        self._kinds[kind] = (now_s + self._interval_s, 0)
        if suppressed:
            fields["suppressed"] = suppressed
        logger.log(level, "%s", message, extra={"fields": fields}, stacklevel=2)


class BufferedHandler(logging.Handler):
    """Formats lines in the caller's thread and writes them in a thread of its own.

    If ``file`` was renamed or removed, it is created again: at once on ``reopen``, otherwise with the next line.

    Invariant: at most PENDING_CHARACTERS_MAX characters are queued or being written. Further lines are dropped and
    counted in ``dropped``; callers never wait.
    """

    def __init__(self, stream: TextIO, file: str = "", pending_characters_max: int = PENDING_CHARACTERS_MAX) -> None:
        """``file`` is the path of ``stream``. If it is given, ``close`` closes the stream too."""
        super().__init__()
        self.dropped = 0
        """Lines lost since the start, because the queue was full or the stream refused them."""
        self._stream = stream
        self._file = file
        self._must_reopen = False
        self._pending_characters_max = pending_characters_max
        self._pending: list[str] = []
        self._pending_characters = 0
        self._dropped_told = 0
        self._is_closing = False
        self._has_fatal = False
        lock = threading.Lock()
        self._work_came = threading.Condition(lock)
        self._work_done = threading.Condition(lock)
        self._thread = threading.Thread(target=self._write_all, name="flaredb-log", daemon=True)
        self._thread.start()

    def emit(self, record: logging.LogRecord) -> None:
        """Queue the record's line, or count it as dropped."""
        try:
            line = self.format(record) + "\n"
        except Exception:
            self.handleError(record)
            return
        with self._work_came:
            if self._is_closing or self._pending_characters + len(line) > self._pending_characters_max:
                self.dropped += 1
                return
            self._has_fatal |= record.levelno >= logging.CRITICAL
            self._pending.append(line)
            self._pending_characters += len(line)
            self._work_came.notify()

    def flush(self) -> None:
        """Wait until everything queued so far is written, for FLUSH_SECONDS_MAX at most."""
        with self._work_done:
            self._work_done.wait_for(lambda: not self._pending_characters, FLUSH_SECONDS_MAX)

    def reopen(self) -> None:
        """Reopen the file soon. Does nothing for a stream without a path."""
        with self._work_came:
            self._must_reopen = bool(self._file)
            self._work_came.notify()

    def close(self) -> None:
        """Write what is queued, end the thread, close the file."""
        with self._work_came:
            self._is_closing = True
            self._work_came.notify()
        self._thread.join(FLUSH_SECONDS_MAX)
        if self._file and not self._thread.is_alive():
            self._stream.close()
        super().close()

    def _write_all(self) -> None:
        while True:
            with self._work_came:
                self._work_came.wait_for(lambda: self._pending or self._is_closing or self._must_reopen)
                if self._is_closing and not self._pending:
                    return
                lines, self._pending = self._pending, []
                dropped, self._must_reopen = self.dropped, False
            if self._file:
                self._follow_file()
            self._write(lines, dropped)
            with self._work_done:
                self._pending_characters -= sum(map(len, lines))
                self._work_done.notify_all()

    def _follow_file(self) -> None:
        """Reopen the file if it was renamed or removed."""
        try:
            with suppress(FileNotFoundError):
                if os.path.samestat(os.stat(self._file), os.fstat(self._stream.fileno())):
                    return
            renamed, self._stream = self._stream, _open(self._file)
            renamed.close()
        except OSError, ConfigError:
            return  # go on in the file that is open, and try again with the next line

    def _write(self, lines: list[str], dropped: int) -> None:
        if not lines:
            return
        text = "".join(lines)
        if dropped > self._dropped_told:
            text += self._drop_notice(dropped - self._dropped_told)
        if not self._has_fatal and _lacks_room(self._stream, text):
            self.dropped += len(lines)
            return
        try:
            self._stream.write(text)
            self._stream.flush()
        except Exception:  # whatever it is, the thread must go on: the next lines may be written
            self.dropped += len(lines)
        else:
            self._dropped_told = dropped

    def _drop_notice(self, count: int) -> str:
        record = logging.LogRecord(
            __name__,
            logging.WARNING,
            __file__,
            0,
            "lines were dropped: the log is too slow or its disk full",
            None,
            None,
        )
        record.fields = {"count": count}
        return self.format(record) + "\n"


def _lacks_room(stream: TextIO, text: str) -> bool:
    with suppress(OSError, ValueError, AttributeError):
        file = os.fstat(stream.fileno())
        end = file.st_size % FULL_DISK_GROWTH_BYTES + len(text.encode(errors="backslashreplace"))
        if stat.S_ISREG(file.st_mode) and end >= FULL_DISK_GROWTH_BYTES:
            disk = os.statvfs(stream.fileno())
            return disk.f_blocks > 0 and disk.f_bavail * disk.f_frsize < FULL_DISK_BYTES
    return False


def _open(file: str) -> TextIO:
    try:
        return open(file, "a", encoding="utf-8", errors="backslashreplace")
    except OSError as error:
        raise ConfigError(f"cannot write the log to {file} (log.file.filename): {error.strerror}") from error


def _check_choice(setting: str, value: str, choices: Any) -> None:
    if value not in choices:
        raise ConfigError(f'{setting} = "{value}" is not allowed: it must be one of {", ".join(choices)}')


logging.addLevelName(TRACE, "TRACE")
