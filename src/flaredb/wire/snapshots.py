"""Chunks of a snapshot: rows of one column family in key order, as MessagePack.

A snapshot is a sequence of chunks that holds every row of a region, one column family after the other. If the region is
watched or has range records, these records follow (store/watches/history.py, store/txn/range_records.py), as rows of
the store's own family ``raft``. The stream and the snapshot files add the length and checksum of each chunk.
"""

from operator import lt
from typing import Annotated

import msgspec

from flaredb.model.commands import DATA_CFS
from flaredb.model.keys import history_range
from flaredb.model.limits import MIB
from flaredb.model.region import Region
from flaredb.wire.records import StateCorrupted

CHUNK_ROWS_BYTES = 256 * 1024
"""A chunk ends once its keys and values reach this size."""

CHUNK_BYTES_MAX = 16 * MIB
"""Longest chunk. A row of the largest key and value still fits into a chunk that is almost full."""

HISTORY_ROWS = 255
"""Stands in a chunk in place of a column family: the region's history."""

RANGE_RECORD_ROWS = 254
"""The same if the region's range records are among these rows."""

FRAGMENT_ROWS = 253
"""The same if the range records are fragmented."""

RECORD_ROWS = (FRAGMENT_ROWS, RANGE_RECORD_ROWS, HISTORY_ROWS)

_encode = msgspec.msgpack.Encoder().encode
_decoder = msgspec.msgpack.Decoder(tuple[Annotated[int, msgspec.Meta(ge=0, le=255)], list[tuple[bytes, bytes]]])

Rows = list[tuple[bytes, bytes]]


def encode_chunk(cf: int, rows: Rows) -> bytes:
    """Rows of the column family ``DATA_CFS[cf]``, or one of RECORD_ROWS."""
    return _encode((cf, rows))


def decode_chunk(data: bytes | memoryview) -> tuple[int, Rows]:
    """Column family and rows of a chunk. Errors: StateCorrupted."""
    try:
        cf, rows = _decoder.decode(data)
    except msgspec.MsgspecError as error:
        raise StateCorrupted(f"a snapshot chunk of {len(data)} bytes does not decode: {error}") from error
    if cf >= len(DATA_CFS) and cf not in RECORD_ROWS:
        raise StateCorrupted(f"a snapshot chunk has rows of column family {cf}, which does not exist")
    return cf, rows


def is_row_of(region: Region, cf: int, key: bytes) -> bool:
    """True if a chunk with ``cf`` may have this key in a snapshot of the region."""
    if cf not in RECORD_ROWS:
        return region.contains(key)
    start, end = history_range(region.id)
    return start <= key < end


class RowsCheck:
    """Checks that the chunks of a snapshot hold rows of its region only, column families and keys in order."""

    def __init__(self, region: Region) -> None:
        self._region = region
        self._last: tuple[int, bytes] | None = None
        """Column family and key of the last row."""

    def add(self, cf: int, rows: Rows) -> None:
        """Check the next chunk. Errors: StateCorrupted."""
        if not rows:
            return
        keys = [key for key, _ in rows]
        if not all(is_row_of(self._region, cf, key) for key in (keys[0], keys[-1])):
            raise StateCorrupted(f"a snapshot of region {self._region.id} holds rows outside of its range")
        if (self._last is not None and self._last >= (cf, keys[0])) or not all(map(lt, keys, keys[1:], strict=False)):
            raise StateCorrupted(f"a snapshot of region {self._region.id} holds rows out of order")
        self._last = (cf, keys[-1])
