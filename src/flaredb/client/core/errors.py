"""The errors that a client raises. Each has these attributes:

    .retryable      the same call can succeed later
    .undetermined   the write may have been applied, or may still be: do not simply repeat it
    .key            the key that the call was about, None if there is no single one
    .region_id      the region that was asked last, 0 if none

Calls also raise TypeError and ValueError for invalid arguments, before anything is sent.
"""

from __future__ import annotations

import builtins
import sys

from flaredb.model.errors import FlareDBError

KEY_BYTES_SHOWN = 48


class ClientError(FlareDBError):
    """Base class of all errors that a client raises."""

    undetermined: bool = False
    """True if a write may have been applied, or may be applied later."""

    _had_ms: int | None = None
    """The time that the last request had until the deadline, if it failed only for lack of an answer."""

    def __init__(self, message: str, *, key: bytes | None = None, region_id: int = 0, history: str = "") -> None:
        super().__init__(message)
        self.key = key
        self.region_id = region_id
        self.history = history
        """What was tried and for how long: "13x NotLeader 4.1 s, 2x ServerIsBusy 0.3 s"; "" if nothing failed."""


class TimeoutError(ClientError, builtins.TimeoutError):
    """The deadline passed and the call had no effect. A write that may have had one raises UndeterminedError.

    The text says what took the time: failing servers, conflicts, or a call that is too large for its timeout.
    """

    retryable = True


class ConnectionError(TimeoutError, builtins.ConnectionError):
    """No server could be reached: neither PD nor, if its address was known, the store."""

    never_connected: bool = False
    """True if this client has tried for a minute and has never reached the cluster, so its address may be wrong."""


class ClusterChangedError(ConnectionError):
    """Another cluster runs at this client's addresses now, or its directory was moved, deleted or replaced.

    Open a new client, and read again what you have cached or watched.
    """

    retryable = False


class UndeterminedError(ClientError):
    """A write was sent, and its outcome is unknown: it may be applied now, later, or never.

    Read the key to find out. Repeat the write only if it may be applied twice; with ``idempotent=True`` the client
    repeats it by itself.
    """

    undetermined = True


class PartialWriteError(UndeterminedError):
    """A write of many keys (put_many, delete_many, delete_range) failed after some of it had been applied.

    The text says how much. ``__cause__`` is the error that stopped it.
    """


class RequestRefusedError(ClientError):
    """The server refused the request for good; the text is the server's. Nothing was applied."""


class NotSupportedError(RequestRefusedError):
    """The server does not have this call. Nothing was applied."""


class TtlNotEnabledError(NotSupportedError):
    """The server does not support values that expire. Nothing was applied."""


class DiskFullError(ClientError):
    """The disks have no room for the write; the text names them. Nothing was applied.

    Reads and deletes go on. The write succeeds again once data was deleted or space was added.
    """

    retryable = True


class WatchLostError(ClientError):
    """Changes are missing from a watch: it was interrupted for too long, was too slow, or too much changed at once.

    Read the range again to see what it holds now, and go on with ``watch(..., after=error.revision)``, or with the same
    watch.
    """

    retryable = True

    def __init__(self, message: str, revision: str, *, key: bytes | None = None) -> None:
        super().__init__(message, key=key)
        self.revision = revision
        """The first position behind the gap."""


class LimitError(ClientError, ValueError):
    """A key, value or batch is too large. Nothing was applied.

    ``size`` and ``limit`` are in bytes; ``setting`` is what to change, with the side that has it.
    """

    def __init__(self, what: str, size: int, limit: int, setting: str, *, key: bytes | None = None) -> None:
        super().__init__(f"{what} is {size:,} bytes; at most {limit:,} are allowed ({setting})", key=key)
        self.size = size
        self.limit = limit
        self.setting = setting


class KeyTooLargeError(LimitError):
    """A key is longer than servers take."""


class ValueTooLargeError(LimitError):
    """A write is larger than fits an entry of the log."""


class TransactionError(ClientError):
    """A transaction failed. None of its writes was applied, and none will be."""


class ConflictError(TransactionError):
    """Another transaction has changed ``key`` since this one read it. Run the transaction again from its start."""

    retryable = True


class DeadlockError(TransactionError):
    """This transaction and others wait for each other's locks. Run it again from its start.

    That includes two pessimistic ones that have scanned a range, and then both write in it.
    """

    retryable = True


class LockTimeoutError(TransactionError, TimeoutError):
    """Another transaction held a lock on ``key`` until the deadline."""


class KeyExistsError(TransactionError):
    """``insert`` found that ``key`` has a value already. The transaction can go on without that write."""


class UniqueError(KeyExistsError):
    """Two rows of a table would have the same values in the unique index ``index``. The write was not made."""

    index: str = ""


class TableError(ClientError):
    """A table is stored with another definition than the program declares, or needs. Nothing was applied."""


class IndexNotReadyError(TableError):
    """A query needs an index that is not built yet, or was dropped. ``build_indexes`` of the table builds it."""


class TransactionTooLargeError(LimitError):
    """The writes of a transaction are too large together. None was applied."""


class SnapshotTooOldError(ClientError):
    """Versions as old as the snapshot may have been removed."""


class BusyError(ClientError):
    """This client has the maximum number of calls under way. Nothing was sent."""

    retryable = True


class ClosedError(ClientError):
    """The client is closed, or the transaction or snapshot has ended; open a new one."""


class ForkError(ClientError):
    """A transaction, snapshot or call that began before a fork was used in the child; it belongs to the parent."""


class GreenThreadsError(ClientError):
    """Not raised any more: the client works with gevent and eventlet."""


class WrongLoopError(ClientError):
    """The client cannot be used here: an asyncio client on another event loop than the one that has its connections,
    a synchronous one's watch where the thread that serves it cannot run, or a transaction inside one of its own calls.
    """


class CodecError(ClientError, ValueError):
    """A key or value does not decode with the client's codec: a stored one, or one that was to be written.

    Nothing was applied, unless ``undetermined`` is set. ``__cause__`` is the codec's error, ``data`` what it was given.
    """

    data: bytes = b""


def partial_write(cause: ClientError, what_was_done: str) -> PartialWriteError:
    """The error for a write that ``cause`` stopped after a part of it had been applied."""
    error = PartialWriteError(
        f"{what_was_done}: {cause}", key=cause.key, region_id=cause.region_id, history=cause.history
    )
    error.__cause__ = cause
    return error


def shown(key: bytes) -> str:
    """A key for an error's text, shortened."""
    if sys.is_finalizing():  # every import fails
        return repr(key[:KEY_BYTES_SHOWN])
    from flaredb.model.keys import format_key  # the launch of a directory does not wait for it

    return format_key(key) if len(key) <= KEY_BYTES_SHOWN else f"{format_key(key[:KEY_BYTES_SHOWN])}..."
