"""Sends an index lookup (txn/index_lookup.py) at one timestamp to the regions of its ranges, and merges the results.

The **extra key** is read in the same request if it lies in the region. A table asks for its definition that way.

A lookup only saves requests. What it cannot tell, because of a lock for example, or on TiKV, its caller
reads by plain scans and gets.
"""

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from msgspec import Struct, structs

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClientError, RequestRefusedError
from flaredb.client.core.history import History
from flaredb.client.core.read_window import BYTES_MIN
from flaredb.client.core.region_cache import Route
from flaredb.client.core.results import Row
from flaredb.client.core.retry import AnswerTooLarge, Moved
from flaredb.client.core.scan_spec import Projection, ScanSpec
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.cluster.regions import run_together
from flaredb.client.core.txn.reads import gets
from flaredb.client.core.txn.shared.server_features import Shortcut
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.read_cache import CachedPage, ReadCache
from flaredb.client.core.txn.state.read_view import ReadView
from flaredb.model.pages import has_only_values, size_of_rows
from flaredb.model.region import Region
from flaredb.txn.answers import PairsAnswer
from flaredb.txn.commands import KvLookup
from flaredb.txn.index_lookup import RANGES_MAX, IndexLookup, Position, PrefixedRange

SHARE_MIN = 128
"""Of a longer lookup, each of several regions is asked for so many entries, or for twice its share."""

Answers = list[tuple[IndexLookup, PairsAnswer]]
"""The requests that stores have answered with a lookup."""


class FirstEntries(Struct):
    """The beginning of a lookup."""

    entries: list[Row]
    is_all: bool
    """No entries follow."""
    values: dict[bytes, bytes | None] = {}
    """Of the wanted rows of these entries, and perhaps of the extra key."""


def can_look_up(core: TxnCore) -> bool:
    """False for a while after TiKV has not understood the request."""
    return not core.features.is_refused(Shortcut.LOOKUPS, core.now_ms())


def read(
    core: TxnCore, view: ReadView, lookup: IndexLookup, extra_key: bytes, deadline: Deadline
) -> Plan[FirstEntries]:
    """The first entries and their rows. Rows that have not come with their entries take one more round."""
    lookup, answers = yield from fetch_across(lookup, partial(_fetch, core, view, extra_key, deadline), deadline)
    first = first_of(lookup, answers)
    for _, answer in answers:
        first.values.update(values_in(answer, extra_key))
    if missing := [key for key in lookup.row_keys(first.entries) if key not in first.values]:
        missing += [extra_key] if extra_key and extra_key not in first.values else []
        first.values |= dict.fromkeys(missing)
        first.values.update((yield from gets.get_many(core, view, missing, deadline)))
    return first


def prefetch(
    core: TxnCore, view: ReadView, cache: ReadCache, lookup: IndexLookup, extra_key: bytes, deadline: Deadline
) -> Plan[None]:
    """Fill the cache, unless it has the entries. Scans of the ranges and gets of the rows then read as always."""
    spec = ScanSpec(b"", b"", reverse=lookup.reverse, projection=Projection(keys_only=lookup.keys_only))
    known = _merged(lookup, (cache.page_at(high if spec.reverse else low, spec) for _, low, high in lookup.ranges))
    if known.is_all or len(known.entries) == lookup.limit:
        return
    extra_key = extra_key if cache.get(extra_key) is None else b""
    _, answers = yield from fetch_across(lookup, partial(_fetch, core, view, extra_key, deadline), deadline)
    for part, answer in answers:
        for page in _pages(part, answer):
            cache.add_page(page)
        for key, value in values_in(answer, extra_key).items():
            cache.add(key, value, answer.expiries.get(key, 0))


# ---------------------------------------------------------------- requests


def fetch_across(
    lookup: IndexLookup, fetch: Callable[[IndexLookup], Plan[Answers]], deadline: Deadline
) -> Plan[tuple[IndexLookup, Answers]]:
    """Fetch a lookup, and go on once if it has reached the end of a region. The result's ranges are divided there."""
    answers, ranges, rests = (yield from fetch(lookup)), list(lookup.ranges), []
    for part, _ in answers:
        for prefix, start, end in () if part.ranges == lookup.ranges else part.ranges:
            _, low, high = lookup.ranges[at := lookup.range_of(start)]
            if (low, high) != (start, end):
                ranges[at] = prefix, start, end
                rests.append((prefix, low, start) if lookup.reverse else (prefix, end, high))
    if not rests or len(first_of(lookup, answers).entries) == lookup.limit:
        return lookup, answers
    deadline.note_progress()
    answers += yield from fetch(structs.replace(lookup, ranges=sorted(rests), skipped=0, followed=0))
    return structs.replace(lookup, ranges=sorted(ranges + rests)), answers


def _fetch(core: TxnCore, view: ReadView, extra_key: bytes, deadline: Deadline, lookup: IndexLookup) -> Plan[Answers]:
    """Ask all regions at once."""
    if not can_look_up(core):
        return []
    parts, began_ms = (yield from _divide(core, lookup, deadline.ms)), core.now_ms()
    at_once = max(min(len(parts), core.options.batches_at_once), 1)
    page_bytes = min(core.options.page_bytes, max(core.read_window.size_bytes // at_once, BYTES_MIN))
    resolved, committed = frozenset(view.seen.resolved), frozenset(view.seen.committed)
    answers, sizes = [], []

    def fetch_part(part: IndexLookup) -> Plan[None]:
        command = KvLookup(*part.bounds(), view.ts, resolved, committed, lookup=part, page_bytes=page_bytes)
        answer = yield from send(core, command, extra_key, deadline)
        if answer.lookup_parts is not None:
            answers.append((part, answer))
            sizes.append(size_of_rows(answer.pairs))
            if sizes[-1] >= BYTES_MIN or len(parts) > at_once:
                deadline.note_progress()

    try:
        yield from (fetch_part(parts[0]) if len(parts) == 1 else run_together(core, list(map(fetch_part, parts))))
    except ClientError:
        core.read_window.note_failure()
        raise
    core.read_window.note(sum(sizes), core.now_ms() - began_ms)
    return answers


def by_region(core: TxnCore, lookup: IndexLookup, deadline_ms: int) -> Plan[list[tuple[Route, list[PrefixedRange]]]]:
    """The ranges for each request. A range is cut to the region in which its scan begins."""
    groups: list[tuple[Route, list[PrefixedRange]]] = []
    reverse, start, end = lookup.reverse, b"", b""
    for prefix, low, high in lookup.ranges:
        if not groups or len(groups[-1][1]) == RANGES_MAX or (end and (high > end if reverse else low >= end)):
            at, now_ms = high if reverse else low, core.now_ms()
            route = core.cache.find_below(at, now_ms) if reverse else core.cache.find(at, now_ms)
            route = route or (yield from core.locate(at, deadline_ms, History(now_ms), below=reverse))
            start, end = route.start_key, route.end_key
            groups.append((route, []))
        groups[-1][1].append((prefix, max(low, start), min(high, end or high)))
    return groups


def _divide(core: TxnCore, lookup: IndexLookup, deadline_ms: int) -> Plan[list[IndexLookup]]:
    """The lookup for each request."""
    groups = [ranges for _, ranges in (yield from by_region(core, lookup, deadline_ms))]
    if len(groups) == 1:
        return [structs.replace(lookup, ranges=groups[0])]
    shares = [min(max(2 * lookup.limit * len(each) // len(lookup.ranges), SHARE_MIN), lookup.limit) for each in groups]
    return [
        IndexLookup(each, share, lookup.reverse, lookup.keys_only) for each, share in zip(groups, shares, strict=True)
    ]


def send(core: TxnCore, command: KvLookup, extra_key: bytes, deadline: Deadline) -> Plan[PairsAnswer]:
    """Ask one region. The answer lacks ``lookup_parts`` after any refusal: plain reads avoid that, or report it."""

    def make(region: Region) -> KvLookup:
        command.extra_key = extra_key if command.reaches or region.contains(extra_key) else b""
        return command

    def fits(region: Region) -> bool:
        return region.contains_as_end(command.end_key)

    try:
        answer = yield from core.call_with_retry(
            command.start_key, make, deadline.ms, fits=fits, extended=deadline.follows_progress
        )
    except AnswerTooLarge, Moved, RequestRefusedError:
        return PairsAnswer([])
    if answer.lookup_parts is None and answer.rest is None and answer.error is None:
        core.features.note_refusal(Shortcut.LOOKUPS, core.now_ms())
    return answer


# ---------------------------------------------------------------- answers


def first_of(lookup: IndexLookup, answers: Answers) -> FirstEntries:
    """The entries of a lookup as far as these answers decide them."""
    if len(answers) == 1 and answers[0][0].ranges == lookup.ranges and has_only_values(answers[0][1].pairs):
        return _first_in(answers[0][1])
    pages = {page.high if lookup.reverse else page.low: page for each in answers for page in _pages(*each)}
    return _merged(lookup, [pages.get(high if lookup.reverse else low) for _, low, high in lookup.ranges])


def _first_in(answer: PairsAnswer) -> FirstEntries:
    """The entries of an answer, as the store has merged them. Pre: it has only values."""
    assert answer.lookup_parts is not None
    passed, stops = answer.lookup_parts
    entries: list[Any] = answer.pairs[: passed + min(stops, 1)]
    return FirstEntries(entries, is_all=not stops)


def values_in(answer: PairsAnswer, extra_key: bytes) -> dict[bytes, bytes | None]:
    """The followed rows of an answer that were not locked, and its extra value."""
    assert answer.lookup_parts is not None
    rows = [*answer.pairs[sum(answer.lookup_parts) :], (extra_key, answer.extra_value)]
    return {key: value for key, value in rows if type(value) is bytes}


def _pages(lookup: IndexLookup, answer: PairsAnswer) -> Iterable[CachedPage]:
    """What an answer tells of each range in which it has met no lock."""
    assert answer.lookup_parts is not None
    entries, expiries = answer.pairs[: sum(answer.lookup_parts)], answer.expiries
    by_range: list[list[Any]] = [[] for _ in lookup.ranges]
    for entry in reversed(entries) if lookup.reverse else entries:
        by_range[lookup.range_of(entry[0])].append(entry)
    passed = lookup.passed(key for key, _ in entries[answer.lookup_parts.passed :])
    for (low, high), rows in zip(passed, by_range, strict=True):
        if has_only_values(rows):
            own = {key: expiries[key] for key, _ in rows if key in expiries} if expiries else {}
            yield CachedPage(low, high, rows, own, Projection(keys_only=lookup.keys_only))


def _merged(lookup: IndexLookup, pages: Iterable[CachedPage | None]) -> FirstEntries:
    """The entries of a lookup as far as these pages decide them. ``pages``: the one at which each range begins."""
    found: list[tuple[Position, Row]] = []
    stops: list[Position] = []
    for (prefix, low, high), page in zip(lookup.ranges, pages, strict=True):
        rows = () if page is None else page.between(low, high)
        rows = rows[::-1][: lookup.limit + 1] if lookup.reverse else rows[: lookup.limit + 1]
        found += [((row[0][len(prefix) :], prefix), row) for row in rows]
        if page is None or low < page.low or page.high < high:
            if not rows:
                return FirstEntries([], is_all=False)
            stops.append(found[-1][0])
    if stops:
        edge = max(stops) if lookup.reverse else min(stops)
        found = [each for each in found if (each[0] >= edge if lookup.reverse else each[0] <= edge)]
    found.sort(reverse=lookup.reverse)
    return FirstEntries([row for _, row in found[: lookup.limit]], is_all=not stops and len(found) <= lookup.limit)
