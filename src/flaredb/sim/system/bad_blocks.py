"""An engine on a disk of which some rows cannot be read."""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from typing import Any, Self

from flaredb.engine.base import BadBlock
from flaredb.engine.memory_bulk import MemoryRangeReader


class BadBlocks:
    """Wraps an engine or its snapshot. A read fails if it meets one of the ``bad`` keys, even after a new write."""

    def __init__(self, sound: Any, cf: str, bad: Container[bytes]) -> None:
        self._sound = sound
        self._cf = cf
        self._bad = bad

    def __getattr__(self, name: str) -> Any:
        return getattr(self._sound, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._sound.close()

    def get(self, cf: str, key: bytes) -> Any:
        return self._sound.get(cf, self._checked(cf, key))

    def multi_get(self, cf: str, keys: Sequence[bytes]) -> Any:
        return self._sound.multi_get(cf, [self._checked(cf, key) for key in keys])

    def scan(self, cf: str, start: bytes, end: bytes | None, **options: Any) -> Iterator[tuple[bytes, bytes]]:
        return ((self._checked(cf, key), value) for key, value in self._sound.scan(cf, start, end, **options))

    def scan_each(
        self, cf: str, ranges: Sequence[tuple[bytes, bytes]], reverse: bool, limit: int, deleted_max: int
    ) -> list[list[tuple[bytes, bytes]]]:
        return [list(self.scan(cf, *each, reverse=reverse, limit=limit, deleted_max=deleted_max)) for each in ranges]

    def snapshot(self, *args: Any, **options: Any) -> Any:
        return BadBlocks(self._sound.snapshot(*args, **options), self._cf, self._bad)

    def range_reader(self, start: bytes, end: bytes | None) -> MemoryRangeReader:
        return MemoryRangeReader(self.snapshot(), start, end)

    def _checked(self, cf: str, key: bytes) -> bytes:
        if cf == self._cf and key in self._bad:
            raise BadBlock(f"the block of {key!r} is damaged")
        return key
