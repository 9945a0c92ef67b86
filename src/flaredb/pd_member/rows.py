"""PD's rows in the replicated region, as the placement core reads and writes them."""

from collections.abc import Callable, Iterator

from flaredb.engine.base import CF_DEFAULT, Engine
from flaredb.model.commands import DELETE, PUT, Operation

_CF = 0
"""Index of CF_DEFAULT in DATA_CFS."""


def put_operation(key: bytes, value: bytes) -> Operation:
    """The operation of a region's write that sets a row."""
    return (PUT, _CF, key, value)


def delete_operation(key: bytes) -> Operation:
    """The operation of a region's write that removes a row."""
    return (DELETE, _CF, key)


class OperationBatch:
    """Collects the writes of a step of the placement core. The names of column families are ignored: it uses one."""

    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self.size_bytes = 0

    def put(self, _cf: str, key: bytes, value: bytes) -> None:
        """Set a row."""
        self.operations.append(put_operation(key, value))
        self.size_bytes += len(key) + len(value)

    def delete(self, _cf: str, key: bytes) -> None:
        """Remove a row."""
        self.operations.append(delete_operation(key))
        self.size_bytes += len(key)

    def delete_range(self, _cf: str, _start: bytes, _end: bytes | None) -> None:
        """Not offered: the placement core deletes single rows."""
        raise NotImplementedError

    def __len__(self) -> int:
        return len(self.operations)

    def clear(self) -> None:
        """Remove all operations."""
        self.operations = []
        self.size_bytes = 0


class ReplicatedRows:
    """Implements the placement core's Rows.

    It reads the rows that are applied here. The core reads only while it is constructed, right after this member has
    applied everything that earlier leaders wrote.
    """

    def __init__(self, engine: Engine, write: Callable[[list[Operation]], None]) -> None:
        """``write`` takes the operations of each batch, to be replicated in this order."""
        self._engine = engine
        self._write = write

    @property
    def path(self) -> str:
        """The member's data directory."""
        return self._engine.path

    def get(self, _cf: str, key: bytes) -> bytes | None:
        """The value, or None for a missing row."""
        return self._engine.get(CF_DEFAULT, key)

    def scan(self, _cf: str, start: bytes, end: bytes | None) -> Iterator[tuple[bytes, bytes]]:
        """Rows of [start, end) in order."""
        return self._engine.scan(CF_DEFAULT, start, end)

    def batch(self) -> OperationBatch:
        """A new, empty batch."""
        return OperationBatch()

    def write(self, batch: OperationBatch) -> None:
        """Pass the batch's operations on to be replicated, and empty the batch."""
        self._write(batch.operations)
        batch.clear()

    def sync(self) -> None:
        """Nothing to do: no answer leaves before the rows written so far are applied."""
