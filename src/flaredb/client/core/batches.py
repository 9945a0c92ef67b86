"""Calls on many keys: split by region and size, sent in parallel, and split again where a region has changed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Generic

from flaredb.client.core.deadlines import too_many_keys
from flaredb.client.core.errors import ClientError, PartialWriteError, partial_write
from flaredb.client.core.history import History
from flaredb.client.core.retry import AnswerTooLarge, Core, Moved, raise_if_maybe_applied
from flaredb.client.core.steps import Plan, Query, T, Together
from flaredb.lazy_dataclasses import dataclass
from flaredb.model.region import Region

SCOUT_KEYS = 16
"""Read this many of the keys first, to learn how large their values are."""

REGIONS_ASKED_FOR = 64
"""How many regions to ask PD for when one is unknown: the batch's other keys are likely to be in the next ones."""


@dataclass(slots=True)
class Batch(Generic[T]):
    """What all parts of a batch share. Items are tuples whose first element is the key, in ascending order."""

    make: Callable[[Sequence[Any]], Query[T]]
    deadline_ms: int
    idempotent: bool = False
    is_write: bool = False


def run_batch(core: Core, batch: Batch[T], items: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
    """Send all of ``items`` and retry their requests. Pre: items are in ascending order and not empty.

    Result: the requests' results, in no particular order. Errors: one of the parts' ClientErrors, preferably
    one with ``undetermined``; PartialWriteError if some parts of a write were applied.
    """
    if not batch.is_write and len(items) > max(core.options.batch_keys_max if core.row_bytes else 0, SCOUT_KEYS):
        scouted = yield from _part(core, batch, items[:SCOUT_KEYS])
        return scouted + (yield from _send(core, batch, items[SCOUT_KEYS:]))
    return (yield from _send(core, batch, items))


def _send(core: Core, batch: Batch[T], items: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
    parts = yield from cut(core, items, batch.deadline_ms, 0 if batch.is_write else core.row_bytes)
    results, errors = yield from run_each(core, parts, lambda part: _part(core, batch, part), batch.deadline_ms)
    if errors:
        raise _combined(errors, len(parts), batch.is_write)
    return results


def run_each(
    core: Core,
    parts: Sequence[Sequence[tuple[bytes, ...]]],
    run: Callable[[Sequence[tuple[bytes, ...]]], Plan[list[T]]],
    deadline_ms: int,
) -> Plan[tuple[list[T], list[Exception]]]:
    """Run a plan for each part, in parallel. Each results in a list. If there is only one, its error is raised.

    Result: these lists joined, and the errors, of which the first is preferably one with ``undetermined``.
    """
    answered_ms = 0

    def timed(part: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
        nonlocal answered_ms
        result = yield from run(part)
        answered_ms = core.now_ms()
        return result

    if len(parts) == 1:
        try:
            return (yield from run(parts[0])), []
        except ClientError as error:
            raise too_many_keys(error, parts, deadline_ms) from error.__cause__
    outcomes = yield Together([timed(part) for part in parts], core.options.batches_at_once)
    errors = [outcome for outcome in outcomes if isinstance(outcome, Exception)]
    if not errors:
        return [result for results in outcomes for result in results], errors
    errors.sort(key=lambda error: not (isinstance(error, ClientError) and error.undetermined))
    if isinstance(errors[0], ClientError):
        errors[0] = too_many_keys(errors[0], parts, deadline_ms - answered_ms)
    return [], errors


def _part(core: Core, batch: Batch[T], items: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
    last = items[-1][0]

    def make(_region: Region) -> Query[T]:
        return batch.make(items)

    def fits(region: Region) -> bool:
        return region.contains(last)

    try:
        result = yield from core.call_with_retry(
            items[0][0], make, batch.deadline_ms, idempotent=batch.idempotent, fits=fits
        )
    except Moved as moved:
        try:
            return (yield from _send(core, batch, items))
        except ClientError as error:
            raise_if_maybe_applied(error, moved.history)
            raise
    except AnswerTooLarge as error:
        core.row_bytes = max(2 * core.row_bytes, error.size_bytes // len(items))
        return (yield from _send(core, batch, items))
    if isinstance(result, list) and result:  # the rows of a read
        size_bytes = sum([len(key) + len(value) for key, value in result])
        core.row_bytes = max(size_bytes // len(result), core.row_bytes // 2, 1)
    return [result]


def cut(
    core: Core, items: Sequence[tuple[bytes, ...]], deadline_ms: int, item_bytes_min: int = 0
) -> Plan[list[Sequence[tuple[bytes, ...]]]]:
    """Split items into slices, each within one region and the limits of a request.

    ``item_bytes_min``: count each item as at least this large, such as the row that a read of its key may return.
    """
    keys_max, bytes_max = core.options.batch_keys_max, core.options.batch_bytes_max
    parts: list[Sequence[tuple[bytes, ...]]] = []
    first = size_bytes = 0
    end = b""
    for at, item in enumerate(items):
        key = item[0]
        item_bytes = max(sum(map(len, item)), item_bytes_min)
        is_new_region = at == 0 or (end and key >= end)
        if is_new_region:
            now_ms = core.now_ms()
            route = core.cache.find(key, now_ms)
            if route is None:
                route = yield from core.locate(key, deadline_ms, History(now_ms), count=REGIONS_ASKED_FOR)
            end = route.end_key
        if at > first and (is_new_region or at - first >= keys_max or size_bytes + item_bytes > bytes_max):
            parts.append(items[first:at])
            first, size_bytes = at, 0
        size_bytes += item_bytes
    parts.append(items[first:])
    return parts


def _combined(errors: Sequence[Exception], parts: int, is_write: bool) -> Exception:
    """The error to raise for a batch of ``parts`` requests, some of which raised ``errors``."""
    error = errors[0]
    some_applied = len(errors) < parts or any(isinstance(error, PartialWriteError) for error in errors)
    if not isinstance(error, ClientError) or (isinstance(error, PartialWriteError) and len(errors) == 1):
        return error
    if is_write and some_applied:
        return partial_write(
            error, f"{len(errors)} of the {parts} requests of this write failed, the others were applied"
        )
    error.args = (f"{error} ({len(errors)} of the {parts} requests of this call failed)",)
    return error
