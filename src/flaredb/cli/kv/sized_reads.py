"""Reads the stored values of an import's keys in steps, since short lines may have the keys of long values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

STEP_BYTES = 1024 * 1024
STEP_KEYS_MAX = 128


class SizedReads:
    """Chooses the number of keys in a step by the longest value of the step before."""

    _size = 4

    def steps(self, keys: list[bytes]) -> Iterator[list[bytes]]:
        """The keys in groups. Call ``measure`` after each."""
        at = 0
        while some := keys[at : at + self._size]:
            yield some
            at += len(some)

    def measure(self, values: list[bytes | None]) -> int:
        """Take note of the values of a step, and return their size."""
        sizes = [len(value or b"") for value in values]
        self._size = min(self._size * 4, STEP_KEYS_MAX, STEP_BYTES // (max(sizes) + 1) + 1)
        return sum(sizes)

    async def present(self, txn: Any, keys: list[bytes]) -> set[bytes]:
        """The keys that have a value."""
        found = set()
        for some in self.steps(keys):
            self.measure(values := await txn.get_many(some))
            found |= {key for key, value in zip(some, values, strict=True) if value is not None}
        return found
