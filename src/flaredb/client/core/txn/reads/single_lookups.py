"""Reads a lookup and its rows without a timestamp, from however many regions (docs/design/tables.md#pages).

The first request fixes the moment of the read, and its response has the **limit**: a timestamp that PD had issued by
then. Further requests, one for each store, ask for what that response lacks. A store refuses them if it meets a lock,
or a version above the limit. So all that they find is as it was at that moment.

As in single_reads.py, the result is None after a refusal, and the caller then reads with a timestamp.
"""

from bisect import bisect_left
from collections import defaultdict
from typing import Any

from msgspec import structs

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.history import History
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.cluster.regions import run_together
from flaredb.client.core.txn.reads import index_lookups, single_reads
from flaredb.client.core.txn.reads.single_reads import PAGE_BYTES, answer_of, is_for_followers, leased, may_fit, size_of
from flaredb.client.core.txn.shared.leased_keys import KnownValue
from flaredb.client.core.txn.shared.server_features import Shortcut
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.region import Region
from flaredb.txn.answers import LookupParts, PairsAnswer
from flaredb.txn.commands import MAX_TS, SHORT_READ_ROWS, Isolation, KvBatchGet, KvLookup
from flaredb.txn.index_lookup import REMEMBERED_RANGES_MAX, IndexLookup

IN_TURN_MAX = 2
"""A synchronous caller asks so many stores itself, one after the other. More are asked at once, by the I/O thread."""

_CHECKING = Isolation.RC_CHECK_TS


def may_look_up(core: TxnCore, lookup: IndexLookup, extra_key: bytes) -> bool:
    """Whether ``first_entries`` is worth trying. Any thread may ask."""
    if not (0 < len(lookup.ranges) <= REMEMBERED_RANGES_MAX and lookup.limit <= SHORT_READ_ROWS):
        return False
    if core.features.is_refused(Shortcut.REACH, core.now_ms()) and _spans_regions(core, lookup, extra_key):
        return False
    return (
        index_lookups.can_look_up(core)
        and may_fit(core, lookup.low, lookup.followed)
        and not is_for_followers(core, lookup.low)
    )


def _spans_regions(core: TxnCore, lookup: IndexLookup, extra_key: bytes) -> bool:
    rows = (lookup.row_prefix, lookup.row_prefix + b"\xff") if lookup.followed else ()
    return not _is_one_region(core, *lookup.bounds(), extra_key, *rows)


def _is_one_region(core: TxnCore, first: bytes, *keys: bytes) -> bool:
    route = core.cache.find(first, core.now_ms())
    return route is not None and all(map(route.region.contains, keys))


def first_entries(core: TxnCore, lookup: IndexLookup, extra_key: bytes, deadline: Deadline) -> Plan[PairsAnswer | None]:
    """Read a lookup up to its limit, with its rows and the value of ``extra_key``. It is fit for a caller's thread.

    The result's pairs are the entries, and then the row of each that is followed. ``lookup_parts.passed`` counts the
    entries.
    """
    if not (yield from single_reads.may_try(core, lookup.low, lookup.limit, deadline)):
        return None
    read = _Read(core, extra_key, deadline, _spans_regions(core, lookup, extra_key))
    answer = yield from read.run(lookup)
    core.local.read_credit.note_try(lookup.limit, has_succeeded=answer is not None)
    if answer is not None and lookup.followed and answer.pairs[lookup.skipped :]:
        core.local.row_sizes.note(lookup.low, lookup.followed, read.size_bytes)
    elif read.size_bytes >= PAGE_BYTES:
        deadline.note_progress()
    return answer


def _end_in(keys: list[bytes], region: Region) -> int:
    return bisect_left(keys, region.end_key) if region.end_key else len(keys)


class _Read:
    """The requests of one lookup, and what they have found."""

    def __init__(self, core: TxnCore, extra_key: bytes, deadline: Deadline, spans_regions: bool) -> None:
        self._core, self._extra_key, self._deadline, self._spans_regions = core, extra_key, deadline, spans_regions
        self._lease: KnownValue | None = None
        """That of the extra key before the first request, if the key lies in another region."""
        self._version = MAX_TS
        """Of the next request. After the first, it is the limit."""
        self._issued_ts = 0
        self._values: dict[bytes, Any] = {}
        self._drawn_store = 0
        """The lookup has drawn its lot for the followers of this store already."""
        self._is_refused = False
        self.size_bytes = 0

    def run(self, lookup: IndexLookup) -> Plan[PairsAnswer | None]:
        if self._spans_regions:
            if self._core.replica_reads and (route := self._core.cache.find(lookup.low, self._core.now_ms())):
                self._drawn_store = route.store_id
            divided, answers = yield from index_lookups.fetch_across(lookup, self._look_up_all, self._deadline)
        else:
            divided, answers = lookup, [(lookup, (yield from self._look_up_first(lookup, lookup.bounds())))]
        if self._is_refused:
            return None
        first, values = index_lookups.first_of(divided, answers), self._values
        if not (first.is_all or len(first.entries) == lookup.limit):
            return None
        wanted = first.entries[lookup.skipped : lookup.skipped + lookup.followed]
        keys = [lookup.row_prefix + value for _, value in wanted]
        if self._spans_regions:
            if self._extra_key not in values:
                yield from self._use_lease()
            yield from self._get_all(sorted({*keys, self._extra_key} - values.keys()))
        rows, extra_value = list(map(values.get, keys)), values.get(self._extra_key)
        if self._is_refused or extra_value is None or None in rows:
            return None
        pairs: list[Any] = [*first.entries, *zip(keys, rows, strict=True)]
        return PairsAnswer(pairs, extra_value=extra_value, lookup_parts=LookupParts(len(first.entries), 0))

    def _use_lease(self) -> Plan[None]:
        """A lease counts if this clock has shown it throughout, and the first store knows of no time after its end."""
        from flaredb.client.core.txn.reads import read_leases  # here, because only tables need it

        before, known = self._lease, leased(self._core, self._extra_key)
        if before and known and known.value == before.value and self._issued_ts < known.last_ts:
            self._values[self._extra_key] = known.value
        yield from read_leases.note_need(self._core, self._extra_key)

    # ------------------------------------------------ entries

    def _look_up_all(self, lookup: IndexLookup) -> Plan[index_lookups.Answers]:
        """Ask each store for its ranges. Only a store that has all of them knows which rows are wanted."""
        core, answers = self._core, index_lookups.Answers()
        by_store: dict[int, list[IndexLookup]] = defaultdict(list)
        for route, ranges in (yield from index_lookups.by_region(core, lookup, self._deadline.ms)):
            by_store[route.store_id].append(structs.replace(lookup, ranges=ranges))

        def look_up_at(parts: list[IndexLookup]) -> Plan[None]:
            part = structs.replace(lookup, ranges=[each for part in parts for each in part.ranges])
            part = part if len(by_store) == 1 else structs.replace(part, skipped=0, followed=0)
            send = self._look_up_first if self._version == MAX_TS else self._look_up
            answers.append((part, (yield from send(part, core.rng.choice(parts).bounds()))))

        first, *others = by_store.values()
        if self._version == MAX_TS:
            yield from look_up_at(first)
        else:
            others.append(first)
        yield from self._run_all(list(map(look_up_at, others)))
        return [] if self._is_refused else answers

    def _look_up_first(self, lookup: IndexLookup, bounds: tuple[bytes, bytes]) -> Plan[PairsAnswer]:
        """A store that was paused may have been replaced, and know of later timestamps than its rows show.

        So its timestamp, and the rows of its other regions, count only if they arrive within its leases. One without a
        lease has read a single region, and the limit is then what this client knew before.
        """
        core = self._core
        known_ts, began_ms = core.features.issued_ts, core.now_ms()
        if self._spans_regions and not _is_one_region(core, bounds[0], self._extra_key):
            self._lease = leased(core, self._extra_key)
        answer = yield from self._look_up(lookup, bounds, b"" if self._lease else self._extra_key)
        if answer.extra_value is not None:
            self._values[self._extra_key] = answer.extra_value
        self._version = answer.limit_ts if answer.lease_ms else known_ts
        self._is_refused |= 0 < answer.lease_ms <= core.now_ms() - began_ms
        self._issued_ts = answer.limit_ts
        core.features.note_issued(answer.limit_ts)
        return answer

    def _look_up(self, lookup: IndexLookup, bounds: tuple[bytes, bytes], extra_key: bytes = b"") -> Plan[PairsAnswer]:
        command = KvLookup(*bounds, self._version, isolation=_CHECKING, lookup=lookup, page_bytes=PAGE_BYTES)
        command.reaches = self._spans_regions
        answer = yield from index_lookups.send(self._core, command, extra_key, self._deadline)
        if answer.lookup_parts is None:
            self._is_refused = True
        elif command.reaches and not answer.limit_ts:
            self._note_old_store()
        else:
            self._take(answer, sum(answer.lookup_parts))
        return answer

    # ------------------------------------------------ rows

    def _get_all(self, keys: list[bytes]) -> Plan[None]:
        """Ask each store once. What it could not read beside the region that was named is asked of its own region.

        That region is chosen by a random key, so that the store's samples of requests show where their work is.
        """
        core, at, now_ms = self._core, 0, self._core.now_ms()
        by_store: dict[int, list[bytes]] = defaultdict(list)
        by_region: list[list[bytes]] = []
        while at < len(keys):
            route = core.cache.find(keys[at], now_ms)
            route = route or (yield from core.locate(keys[at], self._deadline.ms, History(now_ms)))
            self._is_refused |= route.store_id != self._drawn_store and is_for_followers(core, keys[at])
            end = _end_in(keys, route.region)
            by_region.append(keys[at:end])
            by_store[route.store_id] += by_region[-1]
            at = end
        named = {core.rng.choice(each): each for each in by_store.values()}
        yield from self._run_all([self._get(*each) for each in named.items()])
        left = [each for each in by_region if each[0] not in self._values and named.keys().isdisjoint(each)]
        yield from self._run_all([self._get(each[0], each) for each in left])

    def _get(self, named_key: bytes, keys: list[bytes]) -> Plan[None]:
        def make(region: Region) -> KvBatchGet:
            at, end = bisect_left(keys, region.start_key), _end_in(keys, region)
            get = KvBatchGet(keys[at:end], self._version, isolation=_CHECKING, page_bytes=PAGE_BYTES)
            get.other_keys = keys[:at] + keys[end:]
            return get

        deadline = self._deadline
        asking = self._core.call_with_retry(named_key, make, deadline.ms, extended=deadline.follows_progress)
        answer = yield from answer_of(asking)
        if answer.pairs and not answer.is_remembered:
            self._note_old_store()
        self._take(answer, 0)

    # ------------------------------------------------ both

    def _run_all(self, plans: list[Plan[None]]) -> Plan[None]:
        if len(plans) > (IN_TURN_MAX if self._core.has_direct_path else 1):
            plans = [run_together(self._core, plans)]
        for plan in plans:
            if not self._is_refused:
                yield from plan

    def _take(self, answer: PairsAnswer, entries: int) -> None:
        if answer.is_remembered:
            self._values.update(answer.pairs[entries:])
            self.size_bytes += size_of(answer)
        else:
            self._is_refused = True

    def _note_old_store(self) -> None:
        """One of 0.11 reads only the region that is named, and takes the limit for a snapshot's timestamp."""
        self._core.features.note_refusal(Shortcut.REACH, self._core.now_ms())
        self._is_refused = True
