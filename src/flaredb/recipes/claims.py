"""What both kinds of queue know of a claimed job."""

from typing import NamedTuple


class Claim(NamedTuple):
    """A job, and the random name under which a worker has it."""

    id: bytes
    data: bytes
    tries: int
    owner: bytes
    reason: str | None = None
