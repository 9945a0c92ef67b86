"""Leases on keys that many commits depend on, and that rarely change, such as a table's definition (ADR 93).

While a lease holds, reads of its key need no request (reads.py), and a commit need not check it. A lease only saves
requests: nobody waits for one, and a commit that comes after its end checks the key as always.

A busy client takes its own. A prewrite may also report one that the leader has taken, which only spares the check.
"""

from __future__ import annotations

from flaredb.client.core.retry import Moved
from flaredb.client.core.steps import Background, Plan, Wait
from flaredb.client.core.txn import reads
from flaredb.client.core.txn.locks import CLEANUP_MS, status_of
from flaredb.client.core.txn.regions import TxnCore, ask_region
from flaredb.client.core.txn.state import KnownValue, ReadLease, TxnState
from flaredb.client.core.txn.view import ReadView
from flaredb.model.features import Feature
from flaredb.txn.answers import LockInfo, PrewriteAnswer
from flaredb.txn.commands import MAX_TS, Op
from flaredb.txn.read_leases import (
    LEASE_MS,
    PRIMARY_SUFFIX,
    STABLE_KEY_BYTES_MAX,
    STABLE_KEYS_MAX,
    last_ts_of,
    lease_request,
)
from flaredb.txn.terms import ValueCondition, mark_of

RENEWAL_MS = 700
COMMITS_PER_S_MIN = 10
"""A lease costs a log entry and a read, so a client with fewer commits that depend on the key takes none."""

KEYS_MAX = 1_024


def rely_on_leases(core: TxnCore, txn: TxnState) -> Plan[None]:
    """Tell the attempt which conditions leases cover, and take the leases that later commits will need."""
    attempt, buffer, now_ms = txn.attempt, txn.buffer, core.now_ms()
    assert txn.reads is not None
    low, high = min(buffer.writes), max(buffer.writes)
    for key in txn.reads.stable:
        route = core.cache.find(key, now_ms)
        if route is None or (route.region.contains(low) and route.region.contains(high)):
            continue  # the leader checks it with the writes
        lease = core.read_leases.get(key) or _add(core, key, now_ms)
        known = lease.known
        if known is not None and mark_of(known.value) == txn.reads.keys[key] and key not in txn.reads.expiries:
            if now_ms < known.until_ms and known.first_ts <= (attempt.start_ts or MAX_TS):
                attempt.rely_on_lease(key, known.last_ts)
        lease.commits += 1
        if (elapsed_ms := now_ms - lease.counted_from_ms) >= RENEWAL_MS:
            is_busy = lease.commits * 1000 >= COMMITS_PER_S_MIN * elapsed_ms
            lease.commits, lease.counted_from_ms = 0, now_ms
            if is_busy and core.features.has(Feature.CONDITIONAL_WRITES):
                yield Background(_hold(core, key, lease), is_finished=False)


def stable_beside(core: TxnCore, txn: TxnState, written: bytes) -> tuple[ValueCondition, ...]:
    """The stable keys that the prewrite in the region of ``written`` names."""
    all_reads, route = txn.reads, core.cache.find(written, core.now_ms())
    if all_reads is None or route is None or txn.is_one_call or txn.buffer.deleted:
        return ()
    size_bytes_max = min(STABLE_KEY_BYTES_MAX, core.options.key_size_bytes_max - len(PRIMARY_SUFFIX) - 1)
    keys = sorted(all_reads.stable.difference(txn.attempt.leased, all_reads.expiries))
    keys = [key for key in keys if route.region.contains(key) and len(key) <= size_bytes_max]
    return tuple(each.shortened() for each in all_reads.conditions(keys[:STABLE_KEYS_MAX]))


def note_leases(
    core: TxnCore, txn: TxnState, stable: tuple[ValueCondition, ...], answer: PrewriteAnswer, checks_more: bool
) -> Plan[None]:
    """Take the response to such a prewrite. ``checks_more``: the commit would have two phases under any lease."""
    for each, start_ts in zip(stable, answer.leases, strict=False):
        if start_ts:
            txn.attempt.note_assured(each.key, last_ts_of(start_ts))
            lease = core.read_leases.get(each.key) or _add(core, each.key, core.now_ms())
            if checks_more:  # a lease of its own would have saved nothing more
                lease.commits -= 1
            lease.asked_ts = max(lease.asked_ts, start_ts)
            if start_ts == answer.new_lease_ts:
                yield Background(_remove(core, each.key, lease, start_ts), is_finished=False)


def _add(core: TxnCore, key: bytes, now_ms: int) -> ReadLease:
    if len(core.read_leases) >= KEYS_MAX:
        core.read_leases.clear()
    return core.read_leases.setdefault(key, ReadLease(now_ms))


def _hold(core: TxnCore, key: bytes, lease: ReadLease) -> Plan[None]:
    """Take a lease, and remove its lock when it is over. The next lease of any client would do that too."""
    if len(key + PRIMARY_SUFFIX) >= core.options.key_size_bytes_max:
        return
    began_ms = core.now_ms()
    until_ms = began_ms + LEASE_MS
    command = lease_request(key, (yield from core.timestamp(until_ms)))
    lease.asked_ts = command.start_ts
    try:
        answer = yield from ask_region(core, [(key,), (command.primary,)], lambda: command, until_ms)
    except Moved:  # a region ends right after the key, which leaves no room for the lease's primary
        return
    if answer.errors:
        return
    view = ReadView((yield from core.timestamp(until_ms)))  # it sees all commits that came before the lock
    value = yield from reads.get(core, view, key, until_ms, uses_lease=False)
    if value is not None and not view.expiries.get(key):
        earlier = lease.known
        first_ts = earlier.first_ts if earlier and earlier.covers(view.ts) and earlier.value == value else view.ts
        # These four round trips tell how long the two of a commit take. One that comes too late is sent twice.
        until_ms -= (core.now_ms() - began_ms) // 2
        lease.known = KnownValue(value, first_ts, last_ts_of(command.start_ts), until_ms)
    yield from _remove(core, key, lease, command.start_ts)


def _remove(core: TxnCore, key: bytes, lease: ReadLease, start_ts: int) -> Plan[None]:
    """Remove the lock of a lease when it is over, unless there is a newer one, whose end will do that."""
    yield Wait(LEASE_MS + RENEWAL_MS)
    if lease.asked_ts == start_ts:
        lock = LockInfo(key, key + PRIMARY_SUFFIX, start_ts, LEASE_MS, 0, Op.PESSIMISTIC_LOCK)
        yield from status_of(core, lock, 0, core.now_ms() + CLEANUP_MS)
