"""Leases on keys that many calls depend on, and that rarely change, such as a table's definition.

While a lease holds, reads of its key need no request, and a commit need not check it. A client learns of a lease only
from a get of the key, whoever has taken it. It takes the next one for all clients if that response offers it.

A lease only saves requests: nobody waits for one, and a read or commit outside its timestamps asks the store. So the
times below, which are by the client's clock, decide only how many requests are saved.

The timeline of a lease, in milliseconds from its start_ts:

    0       400                     700 to 900         1,000           1,400
    |========|==========================|===========|====|- - - - - - - -|
    taken    OFFER_MS: the store        renews_ms:  |    LEASE_MS: the   the taker removes its lock,
             offers the next lease      a busy      |    promise ends    unless there is a newer lease
             to one client that asks    client asks |
                                                    until_ms: commits stop relying on it

    until_ms  = end - 2 round trips                     A commit takes two, and is sent twice if it comes too late.
    renews_ms = end - random(100, 300) - taking time    The jitter lets one client renew for all, ahead of the others.

The taking time is four round trips, at most RENEWAL_MS_MAX. It counts only for the client that took the last lease.

**Who takes leases.** The signal is the rate at which this client needs the key outside the key's own region: uses
divided by time, over a window that ends after WINDOW_MS or WINDOW_USES.

    uses a second                 the client
    below USES_PER_S_MIN          uses the leases that others have taken
    from USES_PER_S_MIN           also takes the next one, if a get that it makes anyway is offered it
    from RENEWING_USES_PER_S_MIN  also asks at ``renews_ms`` in the background, so that its leases overlap

The last row is refresh-ahead, as in a cache. It applies from USES_PER_S_MIN on to commits that the lease spares a
whole phase, because they have nothing else to check.

No measurement is on record for the window or the range of the jitter. See docs/design/tables.md#read-leases.
"""

from flaredb.client.core.retry import Moved
from flaredb.client.core.steps import Background, Plan, Wait
from flaredb.client.core.txn.cluster.regions import ask_region
from flaredb.client.core.txn.resolving.locks import CLEANUP_MS, finish, status_of
from flaredb.client.core.txn.shared.leased_keys import KnownValue, ReadLease
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.txn.answers import GetAnswer, Locked, LockInfo
from flaredb.txn.clauses import mark_of
from flaredb.txn.commands import ASKS_LEASE, WANTS_LEASE, KvGet, Op
from flaredb.txn.read_leases import LEASE_MS, OFFER_MS, PRIMARY_SUFFIX, last_ts_of, lease_request
from flaredb.txn.times import physical_ms

USES_PER_S_MIN = 2
"""A lease lasts a second, so a client that needs the key less often would save nothing."""

RENEWING_USES_PER_S_MIN = 10
"""Asking in the background costs a timestamp and a get. For a quieter client, the checks of its commits cost the stores
less than leases would."""

WINDOW_MS = 2_000
WINDOW_USES = 32
"""The rate is measured over this time, or over so many uses if they come sooner."""

RENEWAL_MS_MIN, RENEWAL_MS_MAX = 100, 300
"""How long before the end of a lease a busy client asks for the next. It is random, so that most find a new one."""


def note_read(core: TxnCore, key: bytes, ts: int) -> Plan[int]:
    """Count a read of a stable key. Result: the ``lease`` of its get, in case it needs one."""
    route = core.cache.find(key, core.now_ms())
    if route is not None and not route.region.contains(core.stable_keys.last_keys.get(key, key)):
        known = (lease := _count_use(core, key)).known
        if known is not None and known.covers(ts):
            yield from _renew_if_due(core, key, lease, RENEWING_USES_PER_S_MIN)
        return WANTS_LEASE if lease.uses_per_s >= USES_PER_S_MIN else ASKS_LEASE
    return ASKS_LEASE


def note_need(core: TxnCore, key: bytes) -> Plan[None]:
    """Count a read without a timestamp that needs the key from another region. Its get could not ask for a lease."""
    return _renew_if_due(core, key, _count_use(core, key), RENEWING_USES_PER_S_MIN)


def rely_on_leases(core: TxnCore, txn: TxnState) -> Plan[None]:
    """Tell the attempt which conditions leases cover, and ask for the leases that later commits will need."""
    attempt, buffer, now_ms = txn.attempt, txn.buffer, core.now_ms()
    assert txn.reads is not None
    low, high = min(buffer.writes), max(buffer.writes)
    for key in txn.reads.stable:
        route = core.cache.find(key, now_ms)
        if route is None or (route.region.contains(low) and route.region.contains(high)):
            continue  # the leader checks it with the writes
        known = (lease := _count_use(core, key)).known
        if known is not None and mark_of(known.value) == txn.reads.keys[key] and key not in txn.reads.expiries:
            if now_ms < known.until_ms and known.covers(attempt.start_ts or known.first_ts):
                attempt.rely_on_lease(key, known.last_ts)
        if now_ms >= lease.renews_ms:
            checks_more = txn.reads.ranges or txn.reads.keys.keys() - txn.reads.required - buffer.writes.keys()
            spares_phase = not checks_more and len(txn.reads.stable) == 1  # a quiet client seldom has several leases
            yield from _renew_if_due(core, key, lease, USES_PER_S_MIN if spares_phase else RENEWING_USES_PER_S_MIN)


def learn(core: TxnCore, key: bytes, ts: int, answer: GetAnswer, asked_ms: int) -> Plan[None]:
    """Take the response to a get at ``ts`` that has asked for the lease."""
    lease, now_ms = _lease_of(core, key), core.now_ms()
    earlier, last_ts = lease.known, last_ts_of(answer.lease_ts)
    if answer.lease_ts and answer.value is not None:
        is_same = earlier is not None and earlier.value == answer.value and ts <= earlier.last_ts
        first_ts = min(ts, earlier.first_ts) if earlier and is_same else ts
        if earlier is None or last_ts > earlier.last_ts:
            end_ms, trip_ms = asked_ms + min(physical_ms(last_ts) - physical_ms(ts), LEASE_MS), now_ms - asked_ms
            lease.known = KnownValue(answer.value, first_ts, last_ts, end_ms - 2 * trip_ms)
            taking_ms = min(4 * trip_ms, RENEWAL_MS_MAX) if answer.lease_ts == lease.taken_ts else 0
            lease.renews_ms = end_ms - taking_ms - core.rng.randrange(RENEWAL_MS_MIN, RENEWAL_MS_MAX)
        elif last_ts == earlier.last_ts:  # nobody has renewed it yet: ask again shortly before its end
            lease.known = KnownValue(answer.value, first_ts, last_ts, earlier.until_ms)
            lease.renews_ms = max(earlier.until_ms - RENEWAL_MS_MIN, now_ms + RENEWAL_MS_MIN)
    if answer.offers_lease:
        lease.renews_ms = now_ms + OFFER_MS
        yield Background(_take(core, key, lease), is_finished=False)


def _lease_of(core: TxnCore, key: bytes) -> ReadLease:
    return core.local.leases.follow(key, core.now_ms())


def _count_use(core: TxnCore, key: bytes) -> ReadLease:
    lease, now_ms = _lease_of(core, key), core.now_ms()
    lease.uses += 1
    if (elapsed_ms := now_ms - lease.counted_from_ms) >= WINDOW_MS or lease.uses >= WINDOW_USES:
        if len(key + PRIMARY_SUFFIX) < core.options.key_size_bytes_max:
            lease.uses_per_s = lease.uses * 1000 / max(elapsed_ms, 1)
        lease.uses, lease.counted_from_ms = 0, now_ms
    return lease


def _renew_if_due(core: TxnCore, key: bytes, lease: ReadLease, uses_per_s_min: int) -> Plan[None]:
    if lease.uses_per_s >= uses_per_s_min and core.now_ms() >= lease.renews_ms:
        lease.renews_ms = core.now_ms() + OFFER_MS
        yield Background(_ask(core, key, WANTS_LEASE), is_finished=False)


def _ask(core: TxnCore, key: bytes, wish: int) -> Plan[None]:
    """Get the key only for the sake of its lease."""
    deadline_ms = core.now_ms() + LEASE_MS
    get, asked_ms = KvGet(key, (yield from core.timestamp(deadline_ms)), lease=wish), core.now_ms()
    answer = yield from core.call_with_retry(key, lambda _region: get, deadline_ms)
    if isinstance(answer, GetAnswer):
        yield from learn(core, key, get.version, answer, asked_ms)


def _take(core: TxnCore, key: bytes, lease: ReadLease) -> Plan[None]:
    """Take a lease, and remove its lock when it is over, unless there is a newer one, whose end will do that."""
    deadline_ms = core.now_ms() + LEASE_MS
    ts = lease.taken_ts = yield from core.timestamp(deadline_ms)
    command = lease_request(key, ts)
    try:
        answer = yield from ask_region(core, [(key,), (command.primary,)], lambda: command, deadline_ms)
    except Moved:  # a region ends right after the key, which leaves no room for the lease's primary
        return
    if answer.errors:
        # Reads pass over a lock that changes nothing yet, so nobody else may remove that of a dead client.
        if isinstance(error := answer.errors[0], Locked) and error.lock.start_ts != ts:
            if not (status := (yield from status_of(core, error.lock, 0, deadline_ms))).ttl_ms:
                yield from finish(core, [error.lock], status.commit_ts, deadline_ms)
        return
    yield Background(_ask(core, key, ASKS_LEASE), is_finished=False)
    yield Wait(LEASE_MS + OFFER_MS)
    if lease.known is None or lease.known.last_ts <= last_ts_of(ts):
        lock = LockInfo(key, command.primary, ts, LEASE_MS, 0, Op.PESSIMISTIC_LOCK)
        yield from status_of(core, lock, 0, core.now_ms() + CLEANUP_MS)
