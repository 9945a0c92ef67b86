"""Gets at one timestamp. They see what had been committed until then, whatever happens meanwhile."""

from bisect import bisect_right
from functools import partial
from typing import cast

from flaredb.client.core.batches import cut
from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import TimeoutError
from flaredb.client.core.read_window import BYTES_MIN
from flaredb.client.core.results import Row
from flaredb.client.core.retry import Moved
from flaredb.client.core.scans import (
    GROWTH,
)
from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.cluster.regions import Items, ask_region, run_by_region, run_parts
from flaredb.client.core.txn.resolving.locks import LockWait, resolve_for_read
from flaredb.client.core.txn.shared.leased_keys import KnownValue
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_errors import error_of
from flaredb.client.core.txn.state.read_view import ReadView
from flaredb.model.pages import has_only_values, size_of_rows
from flaredb.model.region import Region
from flaredb.txn.answers import GetAnswer, Locked, LockInfo, PairsAnswer
from flaredb.txn.commands import KvBatchGet, KvGet


def get(core: TxnCore, view: ReadView, key: bytes, deadline_ms: int, extended: bool = False) -> Plan[bytes | None]:
    """Read a value."""
    lease = asked_ms = 0
    if key in core.stable_keys.last_keys or key in core.local.leases.by_key:
        from flaredb.client.core.txn.reads import read_leases  # here, because only tables need it

        lease, asked_ms = (yield from read_leases.note_read(core, key, view.ts)), core.now_ms()
        if (known := leased(core, key, view.ts)) is not None:
            return known.value
    seen = view.seen
    waits: LockWait | None = None

    def make(_region: Region) -> KvGet:
        return KvGet(key, view.ts, frozenset(seen.resolved), frozenset(seen.committed), lease=lease)

    while True:
        read = core.call_with_retry(key, make, deadline_ms, extended=extended)
        answer = yield from (read if waits is None else waits.blaming(read))
        if type(answer) is not GetAnswer:
            return answer
        if answer.error is None:
            view.expiries[key] = answer.expires_ms
            if lease:
                yield from read_leases.learn(core, key, view.ts, answer, asked_ms)
            return answer.value
        if not isinstance(answer.error, Locked):
            raise error_of(answer.error, key)
        waits = waits or LockWait()
        yield from resolve_for_read(core, [answer.error.lock], view.ts, view.seen, waits, deadline_ms)


def get_many(
    core: TxnCore, view: ReadView, keys: list[bytes], deadline: Deadline | int, enough_bytes: int = 0
) -> Plan[dict[bytes, bytes]]:
    """Read the pairs that exist. As in a scan, each page is progress, unless ``deadline`` is a fixed time.

    ``enough_bytes``: ask for no further page once the values have that size.
    """
    if not keys:
        return {}
    leases = core.local.leases.by_key
    for key in [key for key in keys if key in leases] if leases else ():
        if (known := leased(core, key, view.ts)) is not None:
            from flaredb.client.core.txn.reads import read_leases  # here, because only tables need it

            yield from read_leases.note_read(core, key, view.ts)
            others = yield from get_many(core, view, [each for each in keys if each != key], deadline, enough_bytes)
            return others | {key: known.value}
    due = Deadline(core.now_ms, deadline - core.now_ms(), True) if isinstance(deadline, int) else deadline
    parts = yield from cut(core, list(zip(sorted(set(keys)))), due.ms)
    found: dict[bytes, bytes] = {}
    at_once = min(len(parts), core.options.batches_at_once)
    yield from run_parts(core, parts, partial(_get_items, core, view, found, at_once, due, enough_bytes), due.ms)
    return found


def _get_items(
    core: TxnCore,
    view: ReadView,
    found: dict[bytes, bytes],
    at_once: int,
    due: Deadline,
    enough_bytes: int,
    items: Items,
) -> Plan[None]:
    """A part of get_many. As a closure it would refer to itself, and keep ``found`` until a garbage collection."""
    while True:
        left, due_ms = [key for (key,) in items if key not in found], due.ms
        try:
            yield from _get_part(core, view, left, found, at_once, due, enough_bytes)
        except Moved:  # not left to run_parts, whose deadline does not move
            yield from run_by_region(
                core, items, partial(_get_items, core, view, found, at_once, due, enough_bytes), due.ms
            )
        except TimeoutError:
            if due_ms <= core.now_ms() < due.ms:
                continue  # it may have waited at its store behind the parts that have made progress
            raise
        return


def leased(core: TxnCore, key: bytes, ts: int) -> KnownValue | None:
    """What a read lease says of the key at ``ts``, if anything."""
    lease = core.local.leases.by_key.get(key)
    known = None if lease is None else lease.known
    return known if known is not None and known.covers(ts) else None


def _get_part(
    core: TxnCore,
    view: ReadView,
    keys: list[bytes],
    found: dict[bytes, bytes],
    at_once: int,
    deadline: Deadline,
    enough_bytes: int,
) -> Plan[None]:
    """Add the pairs of one region to ``found``. ``at_once``: how many such plans share the read window."""
    extended = deadline.follows_progress
    if keys == [view.optional_key]:
        return
    if len(keys) == 1 and not enough_bytes:  # a get costs the store half of what a batch of one costs
        if (value := (yield from get(core, view, keys[0], deadline.ms, extended=extended))) is not None:
            found[keys[0]] = value
            if len(value) >= BYTES_MIN:
                deadline.note_progress()
        return
    waits, seen, count = LockWait(), view.seen, len(keys)

    def share_bytes() -> int:
        return max(core.read_window.size_bytes // at_once, BYTES_MIN)

    while keys and not (enough_bytes and sum(map(len, found.values())) >= enough_bytes):
        asked, keys, began_ms, page_bytes = keys[:count], keys[count:], core.now_ms(), share_bytes()

        def make(keys: list[bytes] = asked, page_bytes: int = page_bytes) -> KvBatchGet:
            return KvBatchGet(keys, view.ts, frozenset(seen.resolved), frozenset(seen.committed), page_bytes=page_bytes)

        read = ask_region(core, [(asked[0],), (asked[-1],)], make, deadline.ms, extended=extended)
        answer = yield from waits.blaming(read)
        pairs, locks = sorted_out(answer, asked[0])
        if locks and answer.error is None:
            locks = [lock for lock in locks if lock.key != view.optional_key]
        found.update(pairs)
        view.expiries.update(answer.expiries)
        size_bytes, count = size_of_rows(pairs), count * GROWTH
        if size_bytes < BYTES_MIN and not locks:
            continue
        again = {lock.key for lock in locks} if answer.error is None else set(asked)
        if size_bytes >= BYTES_MIN:
            core.read_window.note(size_bytes * at_once, core.now_ms() - began_ms)
            deadline.note_progress()
        if size_bytes >= page_bytes:
            done = bisect_right(asked, max(pairs)[0])
            again.update(asked[done:])
            count = done * share_bytes() // size_bytes + 1  # further keys would be sent, and partly read, in vain
        keys = sorted(again) + keys
        if locks:
            yield from resolve_for_read(core, locks, view.ts, seen, waits, deadline.ms)


def sorted_out(answer: PairsAnswer, key: bytes) -> tuple[list[Row], list[LockInfo]]:
    """The readable pairs of an answer, and the locks in the way of the others. Errors: ClientError."""
    rows: list[Row] = []
    locks: list[LockInfo] = []
    if answer.error is not None:
        if isinstance(answer.error, Locked):
            return rows, [answer.error.lock]
        raise error_of(answer.error, key)
    if answer.is_packed or has_only_values(answer.pairs):
        return cast("list[Row]", answer.pairs[:]), locks
    for at, value in answer.pairs:
        if isinstance(value, bytes):
            rows.append((at, value))
        elif isinstance(value, Locked):
            locks.append(value.lock)
        else:
            raise error_of(value, at)
    return rows, locks
