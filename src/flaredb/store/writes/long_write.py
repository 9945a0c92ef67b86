"""A write of very many rows is applied over several steps, so that it does not delay other requests.

Its log entry counts as applied with the last row, and the region's reads wait for that, so nobody sees a part of it.
After a restart it is applied again from the first row. That is possible because only puts and deletes are applied in
parts: from the first other operation on, all are applied in one step.
"""

from typing import Any

from flaredb.model.commands import Operation
from flaredb.raft import Entry
from flaredb.wire.long_writes import WriteReader

OPERATION_BYTES_MIN = 5
"""No operation is shorter in a log entry."""


class BegunWrite:
    """The rest of a write that is being applied."""

    __slots__ = ("_reader", "entry", "results", "wall_ms")

    def __init__(self, entry: Entry, reader: WriteReader) -> None:
        self.entry = entry
        self.wall_ms = reader.wall_ms
        self.results: list[Any] = []
        """Results of the operations applied so far."""
        self._reader = reader

    @property
    def is_over(self) -> bool:
        """All operations were taken."""
        return not self._reader.left

    def take(self, count: int) -> list[Operation]:
        """The operations of the next step: ``count``, or all that are left. Errors: EntryCorrupted."""
        return self._reader.take(count)


def begin_long_write(entry: Entry, region_version: int, operations_max: int) -> BegunWrite | None:
    """The write in an entry, if it has more than ``operations_max`` and need not be applied at once.

    Errors: EntryCorrupted.
    """
    reader = WriteReader(entry.data)
    if reader.left <= operations_max or reader.version != region_version or not reader.is_divisible:
        return None
    return BegunWrite(entry, reader)
