"""Requests of transactions that go to many regions, by their keys or by their ranges."""

from collections.abc import Callable, Iterable, Sequence

from flaredb.client.core.batches import REGIONS_ASKED_FOR, cut, run_each
from flaredb.client.core.history import History
from flaredb.client.core.retry import AnswerTooLarge, Moved
from flaredb.client.core.steps import Plan, Query, Together
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_ranges import Range
from flaredb.model.region import Region

Items = Sequence[tuple[bytes, ...]]
"""Tuples whose first element is the key, in ascending order."""


def run_by_region[T](core: TxnCore, items: Items, run: Callable[[Items], Plan[T]], deadline_ms: int) -> Plan[list[T]]:
    """Run a plan for each region's part of ``items``, in parallel. Pre: items are in ascending order and not empty.

    ``run`` is called again for smaller parts if its plan raises Moved. Result: the plans' results.
    Errors: one of those that the plans raised, preferably one with ``undetermined``.
    """
    parts = yield from cut(core, items, deadline_ms)
    return (yield from run_parts(core, parts, run, deadline_ms))


def run_parts[T](
    core: TxnCore, parts: Sequence[Items], run: Callable[[Items], Plan[T]], deadline_ms: int
) -> Plan[list[T]]:
    """Like run_by_region, for items that are already cut."""
    results, errors = yield from run_each(
        core, parts, lambda part: _run_part(core, part, run, deadline_ms), deadline_ms
    )
    if errors:
        raise errors[0]
    return results


def _run_part[T](core: TxnCore, items: Items, run: Callable[[Items], Plan[T]], deadline_ms: int) -> Plan[list[T]]:
    try:
        return [(yield from run(items))]
    except Moved:
        return (yield from run_by_region(core, items, run, deadline_ms))
    except AnswerTooLarge:
        if len(items) == 1:
            raise
        middle = len(items) // 2
        return (yield from run_parts(core, [items[:middle], items[middle:]], run, deadline_ms))


def ask_region[T](
    core: TxnCore,
    items: Items,
    make: Callable[[], Query[T]],
    deadline_ms: int,
    history: History | None = None,
    extended: bool = False,
) -> Plan[T]:
    """Send a command for ``items`` to their region; all commands of transactions may arrive twice.

    Errors: ClientError; Moved if the items are in several regions now.
    """
    last = items[-1][0]
    return core.call_with_retry(
        items[0][0],
        lambda _region: make(),
        deadline_ms,
        fits=lambda region: region.contains(last),
        history=history,
        extended=extended,
    )


# ---------------------------------------------------------------- ranges


def cut_range(core: TxnCore, low: bytes, high: bytes, deadline_ms: int, parts_max: int = 0) -> Plan[list[Range]]:
    """Split a range at the bounds of the regions. With ``parts_max``, the end of the range may be left out."""
    parts: list[Range] = []
    while (not high or low < high) and not 0 < parts_max <= len(parts):
        route = core.cache.find(low, core.now_ms()) or (
            yield from core.locate(low, deadline_ms, History(core.now_ms()), count=REGIONS_ASKED_FOR)
        )
        end = route.region.end_key
        parts.append((low, min(end, high) if end and high else end or high))
        if not end:
            break
        low = end
    return parts


def ask_first_region[T](
    core: TxnCore, part: Range, make: Callable[[bytes, bytes], Query[T]], deadline_ms: int
) -> Plan[tuple[T, bytes]]:
    """Send a command for a range as far as its first region goes. Result: the answer, and the end of that part."""
    low, end = part

    def make_for(region: Region) -> Query[T]:
        nonlocal end
        end = min(region.end_key, part[1]) if region.end_key and part[1] else region.end_key or part[1]
        return make(low, end)

    answer = yield from core.call_with_retry(low, make_for, deadline_ms)
    return answer, end


def run_by_range(
    core: TxnCore, ranges: Iterable[Range], run: Callable[[Range], Plan[bytes]], deadline_ms: int
) -> Plan[None]:
    """Run a plan for each region's part of the ranges, in parallel. Errors: the first one of the plans.

    ``run`` results in the end of what it has dealt with. If the region has split, it is called again for the rest.
    """

    def run_all(low: bytes, high: bytes) -> Plan[None]:
        while (low := (yield from run((low, high)))) != high:
            pass

    plans = []
    for low, high in ranges:
        plans += [run_all(*part) for part in (yield from cut_range(core, low, high, deadline_ms))]
    yield from run_together(core, plans)


def run_together(core: TxnCore, plans: Sequence[Plan[object]]) -> Plan[None]:
    """Run plans in parallel, each to its end. Errors: the first one of the plans."""
    for outcome in (yield Together(plans, core.options.batches_at_once)) if plans else ():
        if isinstance(outcome, Exception):
            raise outcome
