"""Keeps a store's GC safe point on its disk, at or above that of every collection that has touched its data.

One value serves all regions of the store, so splits and merges need not pass it on. It is written before the index
of changes is trimmed, and in the batch that applies a collection or begins to install a snapshot.
See docs/design/mvcc.md#gc.
"""

from typing import Any

from flaredb.engine.base import CF_META, Reader, WriteBatch
from flaredb.model.commands import DELETE, TXN_HISTORY, Operation
from flaredb.model.keys import GC_PROGRESS_KEY, SAFE_POINT_KEY
from flaredb.store.txn.read_times import ReadTimes
from flaredb.txn.commands import CollectGarbage
from flaredb.txn.rows import encode_key
from flaredb.wire.records import dump_record, load_record

_MARK = b"safepoint"


def load_safe_point(engine: Reader) -> int:
    """The safe point on disk. A directory of 0.5 has it only in its progress. Errors: StateCorrupted."""
    own, progress = engine.multi_get(CF_META, [SAFE_POINT_KEY, GC_PROGRESS_KEY])
    return max(load_record(own, int) if own else 0, load_record(progress, tuple[int, Any, Any])[0] if progress else 0)


def stage_safe_point(times: ReadTimes, safe_point: int, batch: WriteBatch) -> None:
    """Raise the store's safe point, unless it is that high already."""
    if safe_point > times.safe_point:
        times.raise_safe_point(safe_point)
        batch.put(CF_META, SAFE_POINT_KEY, dump_record(safe_point))


def collection_mark(command: CollectGarbage) -> Operation:
    """What ends a log entry that removes garbage. It deletes a row that cannot exist, so it changes nothing.

    Its key lies near the collected ones, so that it does not widen the engine's table files.
    """
    return DELETE, TXN_HISTORY, encode_key(command.keys[0][:7]) + _MARK + command.safe_point.to_bytes(8, "big")


def marked_safe_point(operation: Operation) -> int:
    """The safe point of a ``collection_mark``; 0 for any other operation."""
    is_mark = operation[0] == DELETE and operation[1] == TXN_HISTORY and operation[2][9:-8] == _MARK
    return int.from_bytes(operation[2][-8:], "big") if is_mark else 0
