"""Read leases that the leader takes for the prewrites of all clients together (ADR 93).

A prewrite never waits or fails for the sake of a lease. If it gets none, its client checks the key as always.
"""

from __future__ import annotations

from flaredb.model.commands import Operation
from flaredb.model.features import Feature
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.latches import Pending
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.answers import PrewriteAnswer
from flaredb.txn.conditional import is_certain
from flaredb.txn.decide import decide
from flaredb.txn.read_leases import LEASE_MS, PRIMARY_SUFFIX, is_lease, last_ts_of, lease_request
from flaredb.txn.rows import encode_key
from flaredb.txn.span_view import with_spans
from flaredb.txn.spans import NO_SPANS
from flaredb.txn.terms import ValueCondition
from flaredb.txn.times import physical_ms
from flaredb.txn.view import View

LEFT_MS_MIN = 300
"""A lease with less time left gets a successor."""


def add_leases(
    store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending, answer: PrewriteAnswer
) -> list[Operation]:
    """Tell a prewrite the leases under which its stable keys hold. Returns the operations that place the new ones.

    Pre: the prewrite is about to be proposed, and has chosen no commit timestamp.
    """
    operations: list[Operation] = []
    if peer.proposals.restored or not store.features.has(Feature.CONDITIONAL_WRITES):
        return operations
    times, view = store.read_times, with_spans(store.engine, peer.spans)
    oldest_ms = physical_ms(times.issued_ts) + LEFT_MS_MIN - LEASE_MS
    for each in pending.command.stable:
        covering = (peer.spans or NO_SPANS).protecting.covering(encode_key(each.key))
        primary = each.key + PRIMARY_SUFFIX  # another key's lease may cover this one without having latched it
        lease_ts = max((span.start_ts for span in covering if is_lease(span) and span.primary == primary), default=0)
        is_busy = store.lease_demand.note(each.key, store.now_ms)
        is_due = is_busy and physical_ms(lease_ts) < oldest_ms <= physical_ms(times.spare_ts)
        if not (lease_ts or is_due) or not _holds(each, view, times.issued_ts):
            lease_ts = 0
        elif is_due and (placing := _place(store, peer, txns, pending, each.key)):
            operations += placing
            lease_ts = answer.new_lease_ts = times.spare_ts
        answer.leases.append(lease_ts)
    return operations


def _holds(stable: ValueCondition, view: View, issued_ts: int) -> bool:
    """Whether the newest version meets the condition from now until the end of any lease, in spite of expiry."""
    condition = ValueCondition(stable.key, stable.mark, 0)
    if stable.mark is None and not is_certain(condition, view, issued_ts + 1):
        return False
    return is_certain(condition, view, last_ts_of(issued_ts))


def _place(store: StoreState, peer: Peer, txns: RegionTxns, pending: Pending, key: bytes) -> list[Operation]:
    """Decide the request that a client would send for a lease. If it is granted, the prewrite also latches the key.

    The lease cannot have the prewrite's ``start_ts``: whoever finds it expired would roll that transaction back.
    """
    times = store.read_times
    command = lease_request(key, times.spare_ts)
    if not (peer.region.contains(encode_key(key)) and peer.region.contains(encode_key(command.end_key))):
        return []
    command.is_behind_others = txns.has_older_waiter(command)
    operations = decide(command, with_spans(store.engine, peer.spans), times.max_ts, times.safe_point).operations
    return operations if operations and txns.latch_if_free(pending, key) else []
