"""Calls on many keys: split by region and size, sent in parallel, and split again where a region has changed."""

from collections.abc import Callable, Sequence
from itertools import chain
from typing import Any

from flaredb.client.core.deadlines import too_many_keys
from flaredb.client.core.errors import ClientError, PartialWriteError, partial_write
from flaredb.client.core.history import History
from flaredb.client.core.read_window import TRANSFER_MS
from flaredb.client.core.retry import AnswerTooLarge, Core, Moved, raise_if_maybe_applied
from flaredb.client.core.steps import Plan, Query, Together
from flaredb.model.limits import MIB
from flaredb.model.pages import size_of_rows
from flaredb.model.region import Region
from flaredb.support.lazy_dataclasses import dataclass

SCOUT_KEYS = 16
"""Read this many of the keys first, to learn how large their values are."""

IN_FLIGHT_BYTES = 2 * MIB
"""A batch begins with requests of this size in all, but with two at least: one is sent while the other replicates."""

REGIONS_ASKED_FOR = 64
"""How many regions to ask PD for when one is unknown: the batch's other keys are likely to be in the next ones."""


@dataclass(slots=True)
class Batch[T]:
    """What all parts of a batch share. Items are tuples whose first element is the key, in ascending order."""

    make: Callable[[Sequence[Any]], Query[T]]
    deadline_ms: int
    idempotent: bool = False
    is_write: bool = False
    page_bytes: int = 0
    """The limit that the requests of a read have (model/pages.py)."""


def run_batch[T](core: Core, batch: Batch[T], items: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
    """Send all of ``items`` and retry their requests. Pre: items are in ascending order and not empty.

    Result: the requests' results, in no particular order. Errors: one of the parts' ClientErrors, preferably
    one with ``undetermined``; PartialWriteError if some parts of a write were applied.
    """
    if not batch.is_write and len(items) > max(core.options.batch_keys_max if core.row_bytes else 0, SCOUT_KEYS):
        scouted = yield from _part(core, batch, items[:SCOUT_KEYS])
        return scouted + (yield from _send(core, batch, items[SCOUT_KEYS:]))
    return (yield from _send(core, batch, items))


def _send[T](core: Core, batch: Batch[T], items: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
    row_bytes = 0 if batch.is_write else core.row_bytes
    parts = yield from cut(core, items, batch.deadline_ms, row_bytes)
    results, errors = yield from run_each(
        core, parts, lambda part: _part(core, batch, part), batch.deadline_ms, row_bytes
    )
    if errors:
        raise _combined(errors, len(parts), batch.is_write)
    return results


def run_each[T](
    core: Core,
    parts: Sequence[Sequence[tuple[bytes, ...]]],
    run: Callable[[Sequence[tuple[bytes, ...]]], Plan[list[T]]],
    deadline_ms: int,
    item_bytes_min: int = 0,
) -> Plan[tuple[list[T], list[Exception]]]:
    """Run a plan for each part, in parallel. Each results in a list. If there is only one, its error is raised.

    More large parts run at a time only while they end quickly, so that the client's other calls do not queue behind
    them on a slow link. ``item_bytes_min``: as for ``cut``.

    Result: these lists joined, and the errors, of which the first is preferably one with ``undetermined``.
    """
    answered_ms = 0

    def timed(part: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
        nonlocal answered_ms
        began_ms = core.now_ms()
        result = yield from run(part)
        answered_ms = core.now_ms()
        if least < most:
            step.at_once = min(most, max(least, step.at_once + (1 if answered_ms - began_ms <= TRANSFER_MS else -1)))
        return result

    if len(parts) == 1:
        try:
            return (yield from run(parts[0])), []
        except ClientError as error:
            raise too_many_keys(error, parts, deadline_ms) from error.__cause__
    least = most = core.options.batches_at_once
    if len(parts) > 2:
        part_bytes = max(max(sum(map(len, chain(*part))), len(part) * item_bytes_min, 1) for part in parts)
        least = min(most, max(2, IN_FLIGHT_BYTES // part_bytes))
    step = Together([timed(part) for part in parts], least)
    outcomes = yield step
    errors = [outcome for outcome in outcomes if isinstance(outcome, Exception)]
    if not errors:
        return [result for results in outcomes for result in results], errors
    errors.sort(key=lambda error: not (isinstance(error, ClientError) and error.undetermined))
    if isinstance(errors[0], ClientError):
        errors[0] = too_many_keys(errors[0], parts, deadline_ms - answered_ms)
    return [], errors


def _part[T](core: Core, batch: Batch[T], items: Sequence[tuple[bytes, ...]]) -> Plan[list[T]]:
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
        size_bytes = size_of_rows(result)
        core.row_bytes = max(size_bytes // len(result), core.row_bytes // 2, 1)
        if 0 < batch.page_bytes <= size_bytes and (last_row := max(result))[0] < last:
            core.row_bytes = max(core.row_bytes, len(last_row[1]))  # the rest may all be like it
            return [result, *(yield from _send(core, batch, [item for item in items if item[0] > last_row[0]]))]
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
        key, item_bytes = item[0], 0
        for each in item:  # calls of sum and max would take most of this function's time
            item_bytes += len(each)
        item_bytes = item_bytes if item_bytes > item_bytes_min else item_bytes_min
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
