"""Reads the long values of an ascending scan through one iterator, because the engine reads ahead only for those."""

from flaredb.engine.base import BadBlock, Reader, TooManyDeleted
from flaredb.model.limits import KIB

SCAN_ROWS_MIN = 65
VALUE_BYTES_MAX = 32 * KIB
"""Fewer rows, as in a client's first page, or larger values gain too little for what is read beyond their end."""

AHEAD_BYTES_MIN, AHEAD_BYTES_MAX = 512 * KIB, 1_152 * KIB
"""So many values, up to a client's page, are read at once. The engine's own steps are at most 256 KiB."""

PASSED_MAX = 64
ROWS_PER_GET, ROW_BYTES = 4, 4 * KIB
"""A get costs about as much as passing so many rows of up to that size."""


class ValueCursor:
    """Follows the gets of a scan in ``txn-history``. It ends where passing old versions costs more than the gets."""

    __slots__ = ("_credit", "_rows")

    def __init__(self, reader: Reader, start: bytes, end: bytes | None, expected_bytes: int) -> None:
        ahead_bytes = min(expected_bytes * 9 // 8, AHEAD_BYTES_MAX) if expected_bytes >= AHEAD_BYTES_MIN else 0
        self._rows = reader.scan("txn-history", start, end, deleted_max=PASSED_MAX, ahead_bytes=ahead_bytes)
        self._credit = PASSED_MAX

    def advance_to(self, key: bytes) -> bytes | None:
        """The value of a later key than the last; None if the caller must get this and all further values itself."""
        try:
            for found, value in self._rows:
                if found == key:
                    self._credit += ROWS_PER_GET
                    return value
                self._credit -= 1 + len(value) // ROW_BYTES
                if found > key or self._credit < 0:
                    break
        except TooManyDeleted, BadBlock:  # perhaps among rows that the scan does not need
            pass
        return None
