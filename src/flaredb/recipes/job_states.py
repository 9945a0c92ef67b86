"""How a queue stores the place, the state and the key of a job (aio/database_jobs.py)."""

from typing import NamedTuple

from flaredb.errors import NotSupportedError
from flaredb.model.timestamps import LOGICAL_BITS

SECOND = 1000 << LOGICAL_BITS
"""In timestamps."""

TS_DIGITS, ID_AT = 16, 24

FORMAT = b"1"
"""Of the values of key/ and tries-max."""


class When(NamedTuple):
    """When a job is to be due."""

    delay: float = 0
    """In seconds. With ``at_ms`` it is what this machine's clock makes of that."""

    at_ms: int | None = None
    """A Unix time."""


class State(NamedTuple):
    place: bytes
    tries: int
    owner: bytes
    """b"": it was given back."""

    def encoded(self) -> bytes:
        return b"%b %d %b" % self

    def is_running(self, ts: int) -> bool:
        return bool(self.owner) and ts_of(self.place) > ts


def state_in(value: bytes | None) -> State:
    place, tries, owner = (value or b" 0 ").split(b" ")
    return State(place, int(tries), owner)


def reason_in(value: bytes | None) -> tuple[int, str | None]:
    tries, _, text = (value or b"0").partition(b" ")
    return int(tries), text.decode() if value else None


def place_at(ts: int, job_id: bytes = b"", number: int = 0) -> bytes:
    """Without an id it is before those of all jobs with this timestamp."""
    return b"%016x%08x%b" % (ts, number, job_id)


def ts_after(ts: int, seconds: float) -> int:
    return ((ts >> LOGICAL_BITS) + int(seconds * 1000)) << LOGICAL_BITS if seconds else ts


def ts_of(place: bytes) -> int:
    return int(place[:TS_DIGITS] or b"0", 16)


def versioned(value: bytes) -> bytes:
    """A value as it is stored."""
    return FORMAT + b" " + value


def without_version(key: bytes, stored: bytes) -> bytes:
    """The reverse of ``versioned``. Errors: NotSupportedError."""
    version, _, value = stored.partition(b" ")
    if version != FORMAT:
        raise NotSupportedError(f"a later release has written {key!r} of this queue: upgrade FlareDB")
    return value
