"""Conflicts and lock waits by key, in bounded memory."""

import re
from collections.abc import Iterable
from typing import Annotated

from msgspec import Meta, Struct

KEYS_MAX = 256
KEY_BYTES_MAX = 256
"""Longer keys are counted by their beginning."""

OTHER_KEYS = b""
"""Stands for all keys that are not named. It counts in totals only."""

WAIT_MS_PER_CONFLICT = 10
"""For the ranking, a conflict costs about as much as a wait of this length."""

_QUEUED_JOB = re.compile(rb"(?<=due/)[0-9a-f]{56}\Z")
"""The end of the key that workers compete for. Each job has its own, so those of one queue are counted together."""

Count = Annotated[int, Meta(ge=0, lt=2**48)]


class KeyContention(Struct, array_like=True):
    """What has happened at one key."""

    key: bytes
    conflicts: Count = 0
    lock_waits: Count = 0
    waited_ms: Count = 0

    def add(self, more: KeyContention) -> None:
        """Add the counts of ``more``."""
        self.conflicts += more.conflicts
        self.lock_waits += more.lock_waits
        self.waited_ms += more.waited_ms


def ranked(counts: Iterable[KeyContention]) -> list[KeyContention]:
    """The sum for each named key, the most contended first."""
    sums: dict[bytes, KeyContention] = {}
    for each in counts:
        if each.key != OTHER_KEYS:
            sums.setdefault(each.key, KeyContention(each.key)).add(each)
    return sorted(sums.values(), key=lambda it: -(it.conflicts + it.lock_waits + it.waited_ms / WAIT_MS_PER_CONFLICT))


class TopKeys:
    """At most KEYS_MAX counts. When it is full, the less contended half goes into OTHER_KEYS."""

    __slots__ = ("counts",)

    def __init__(self) -> None:
        self.counts: dict[bytes, KeyContention] = {}

    def add(self, more: KeyContention) -> None:
        """Count more for a key."""
        counts, key = self.counts, _QUEUED_JOB.sub(b"", more.key[:KEY_BYTES_MAX])
        if key not in counts:
            if len(counts) >= KEYS_MAX:
                others = counts.setdefault(OTHER_KEYS, KeyContention(OTHER_KEYS))
                for each in ranked(reversed(counts.values()))[KEYS_MAX // 2 :]:  # of equal ones, the newer stay
                    others.add(counts.pop(each.key))
            counts.setdefault(key, KeyContention(key))
        counts[key].add(more)
