"""The deadline of a call that reads ranges, and errors that say what has used up a call's time.

The request that is under way at the deadline gets no answer, however well its server works. If that request had little
time, the error names what took the time before it: the size of the call, or conflicts.
"""

from collections.abc import Callable, Sequence

from flaredb.client.core.errors import ClientError, TimeoutError, UndeterminedError, shown
from flaredb.model.errors import TIMEOUT_CLAUSE

ANSWER_MS = 100
"""A healthy server may need so long for a small request."""

LARGE_ANSWER_MS = 1_500
"""And so long for a page of a scan, or for one of many requests that were sent together."""

KEYS_PER_MS = 5
BYTES_PER_MS = 5_000
"""About the least that a client and a healthy store get through."""


class Deadline:
    """When a call must end. Unless it is fixed, the timeout starts again whenever a read of a range makes progress."""

    __slots__ = ("_due_ms", "_has_progressed", "_limit", "_now_ms", "_timeout_ms", "is_fixed")

    def __init__(
        self, now_ms: Callable[[], int], timeout_ms: int, is_fixed: bool, limit: Deadline | None = None
    ) -> None:
        """``is_fixed``: the caller has passed the timeout to this call. ``limit``: that of the work around the call."""
        self._now_ms, self._timeout_ms, self._limit = now_ms, timeout_ms, limit
        self.is_fixed = is_fixed
        self._due_ms = now_ms() + timeout_ms
        self._has_progressed = False

    @property
    def ms(self) -> int:
        """The deadline of the next request."""
        if self._limit is not None and (limit_ms := self._limit.ms) < self._due_ms:
            return limit_ms
        return self._due_ms

    @property
    def follows_progress(self) -> bool:
        """True if no caller has fixed it, so that it does not end a page which is arriving."""
        return not self.is_fixed and (self._limit is None or self._limit.follows_progress)

    def seconds_left(self) -> float:
        """The timeout of what continues the call. It is never 0, so that this reports the end as any timeout."""
        return max(self.ms - self._now_ms(), 1) / 1000

    def note_progress(self) -> None:
        """Note that a part of a range has been read, and that more is left."""
        self._has_progressed = True
        if not self.is_fixed:
            self._due_ms = self._now_ms() + self._timeout_ms
        if self._limit is not None:
            self._limit.note_progress()

    def extend(self, duration_ms: int) -> None:
        """Leave at least so much time from now."""
        self._due_ms = max(self._due_ms, self._now_ms() + duration_ms)

    def explain(self, error: ClientError) -> ClientError:
        """The error to raise for a failed request. Earlier parts of the range may have used up its time."""
        if self._limit is not None and self._limit.ms <= self._due_ms:
            return self._limit.explain(error)
        return range_too_large(error) if self.is_fixed and self._has_progressed else error


def explained(error: ClientError, why: str, needed_ms: float) -> ClientError:
    """``error`` with the reason ``why`` if it ended a request that had less than ``needed_ms``; otherwise as it is."""
    had_ms, cause = error._had_ms, error.__cause__
    if had_ms is None:
        if error.undetermined and isinstance(cause, ClientError):  # its text quotes the cause
            error.__cause__ = explained(cause, why, needed_ms)
            error.args = (str(error).replace(str(cause), str(error.__cause__)),)
        return error
    if had_ms >= needed_ms:
        return error
    text = f"the deadline passed because {why}; the last request had only {max(had_ms, 0)} ms"
    text += f" ({error._progress})" if error._progress else ""
    kind: type[ClientError] = TimeoutError
    if error.undetermined:
        about = "" if error.key is None else f" of key {shown(error.key)}"
        kind, text = UndeterminedError, f"the outcome of the write{about} is unknown: {text}"
        text += ". It may be applied now, later or never; read the key to find out"
    found = kind(f"{text}{TIMEOUT_CLAUSE}", key=error.key, region_id=error.region_id, history=error.history)
    found._had_ms, found._progress = had_ms, error._progress
    return found


def range_too_large(error: ClientError) -> ClientError:
    """The error of a call whose earlier requests for the same range were answered."""
    return explained(error, "the range is too large for this timeout", LARGE_ANSWER_MS)


def conflicts(error: ClientError, attempts: int, took_ms: int) -> ClientError:
    """The error of a call whose earlier attempts have lost to other writers, which took ``took_ms``."""
    why = f"of conflicts with other writers (attempts lost: {attempts:,})"
    return explained(error, why, min(ANSWER_MS + took_ms, LARGE_ANSWER_MS)) if attempts else error


def too_many_keys(error: ClientError, parts: Sequence[Sequence[tuple[bytes, ...]]], quiet_ms: int) -> ClientError:
    """The error of a call on the rows in ``parts``. ``quiet_ms``: from its last answer to its deadline."""
    keys = sum(map(len, parts))
    size_bytes = sum(len(data) for part in parts for row in part for data in row)
    work_ms = keys // KEYS_PER_MS + size_bytes // BYTES_PER_MS
    if work_ms < ANSWER_MS:
        return error
    if error._had_ms is not None:
        error._had_ms = min(error._had_ms, quiet_ms)  # its request has waited behind the others
    why = f"the call is too large for this timeout (keys: {keys:,}, bytes: {size_bytes:,})"
    return explained(error, why, min(ANSWER_MS + work_ms, LARGE_ANSWER_MS))
