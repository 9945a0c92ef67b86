"""Filters: reasons why a store must not get, or give away, a replica or a leader.

Each filter is a function of the view and a store. It returns the reason in words, or "" if the store passes. `why`
shows these reasons.
"""

from collections.abc import Callable, Iterable

from flaredb.model.cluster import StoreState
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.stores import StoreRecord
from flaredb.pd.schedule.labels import label
from flaredb.pd.schedule.space import low_space, unreported_refusal
from flaredb.pd.schedule.store_limits import Direction, cost
from flaredb.pd.schedule.survival import weakening
from flaredb.pd.schedule.view import View, voter_stores

Filter = Callable[[View, StoreRecord], str]

REJECT_LEADER_LABEL = "reject-leader"
LAGGING_SHARE = 0.02
"""A store catches up while more than this share of its replicas lag."""

FILLED_REPLICAS = 200
"""A store with so many replicas gets leaders while more arrive: in a large cluster that can go on for hours."""


def is_tombstone(_view: View, store: StoreRecord) -> str:
    """The store was removed."""
    return "it was removed (Tombstone)" if store.meta.state == StoreState.TOMBSTONE else ""


def is_offline(_view: View, store: StoreRecord) -> str:
    """The store is being removed."""
    return "it is being removed (Offline)" if store.meta.state == StoreState.OFFLINE else ""


def is_down(view: View, store: StoreRecord) -> str:
    """The store sent no heartbeat for longer than max-store-down-time, or was replaced."""
    if not view.stores.is_down(store, view.now_ms):
        return ""
    if store.is_replaced:
        return f"store {store.meta.replaced_by} has replaced it"
    return f"it is down: no heartbeat for {view.stores.silence_ms(store, view.now_ms) // 1000} s"


def is_disconnected(view: View, store: StoreRecord) -> str:
    """The store's last heartbeat is not recent."""
    if not view.stores.is_disconnected(store, view.now_ms):
        return ""
    if store.heard_at_ms is None:
        return "it has sent no heartbeat since PD started"
    return f"it is disconnected: no heartbeat for {(view.now_ms - store.heard_at_ms) // 1000} s"


def is_cut_off(view: View, store: StoreRecord) -> str:
    """The store reaches PD, but not its peers (partitions.py)."""
    return "it reaches PD, but was found cut off from other stores" if store.meta.id in view.partitions.cut_off else ""


def is_busy(_view: View, store: StoreRecord) -> str:
    """The store reports that it is busy."""
    return "it reports that it is busy" if store.stats is not None and store.stats.is_busy else ""


def is_stopping(_view: View, store: StoreRecord) -> str:
    """The store reports that its process is about to stop."""
    return "its process is about to stop" if store.stats is not None and store.stats.is_stopping else ""


def is_slow(view: View, store: StoreRecord) -> str:
    """The store reports a slow disk. If most do, there is no better place, and repairs and drains must go on."""
    if not says_slow(view, store):
        return ""
    if view.most_are_slow is None:
        slow = [bool(says_slow(view, other)) for other in view.stores if view.is_live(other.meta.id)]
        view.most_are_slow = 2 * sum(slow) > len(slow)
    return "" if view.most_are_slow else says_slow(view, store)


def says_slow(_view: View, store: StoreRecord) -> str:
    """The store reports a slow disk or slow links, whatever the others do."""
    if store.stats is not None and store.stats.health.has_slow_links:
        return "its links to other stores are slow"
    return "its disk is slow or hangs" if store.stats is not None and store.stats.health.is_slow else ""


def is_full(_view: View, store: StoreRecord) -> str:
    """The store reports that it takes no more data. It would hand a leader over at the next write."""
    return "its disk is full" if store.stats is not None and store.stats.is_full else ""


def too_many_snapshots(view: View, store: StoreRecord) -> str:
    """The store sends, receives or applies more snapshots than max-snapshot-count."""
    stats = store.stats
    if stats is None:
        return ""
    most = max(stats.sending_snap_count, stats.receiving_snap_count, stats.applying_snap_count)
    limit = view.config.max_snapshot_count
    return f"it has {most} snapshots in progress, max-snapshot-count is {limit}" if most > limit else ""


def too_many_pending(view: View, store: StoreRecord) -> str:
    """More of the store's replicas lag than max-pending-peer-count."""
    pending = len(view.tally(store.meta.id).pending)
    limit = view.config.max_pending_peer_count
    return f"{pending} of its replicas lag, max-pending-peer-count is {limit}" if pending > limit else ""


def is_catching_up(view: View, store: StoreRecord) -> str:
    """The store is being filled, or makes up for what it missed. Leaders there would share its loop with that."""
    tally = view.tally(store.meta.id)
    coming = view.controller.adding_to(store.meta.id) or (store.stats is not None and store.stats.applying_snap_count)
    if coming and tally.peer_count < FILLED_REPLICAS:
        return "it is receiving replicas"
    if len(tally.pending) > LAGGING_SHARE * tally.peer_count:
        return f"it is catching up: {len(tally.pending)} of its replicas lag"
    return ""


def keeps_losing_leaders(view: View, store: StoreRecord) -> str:
    """The store has not been well for long enough (leader_losses.py)."""
    wait_s = -(-view.losses.wait_ms(store.meta.id, view.now_ms) // 1000)
    return f"it has failed to lead lately, and must be well for {wait_s} s more" if wait_s else ""


def rejects_leaders(view: View, store: StoreRecord) -> str:
    """Its label reject-leader or the evict-leader-scheduler keeps leaders away."""
    if store.meta.id in view.evicted():
        return "evict-leader-scheduler keeps leaders off it"
    return "its label reject-leader keeps leaders off it" if has_reject_label(store) else ""


def has_reject_label(store: StoreRecord) -> bool:
    """True for the label reject-leader=true."""
    return label(store.meta, REJECT_LEADER_LABEL) == "true"


def is_special(_view: View, store: StoreRecord) -> str:
    """The store is a columnar one."""
    special = any(key.lower() == "engine" and value.lower() != "tikv" for key, value in store.meta.labels)
    return "its label engine says that it holds no ordinary replicas" if special else ""


LASTING: tuple[Filter, ...] = (is_tombstone, is_offline, is_down, is_cut_off, is_special, low_space)
"""Reasons against a new replica that will not go away soon."""

PASSING: tuple[Filter, ...] = (is_disconnected, is_busy, is_stopping, is_slow, too_many_snapshots, too_many_pending)
"""Temporary reasons: better to wait for the store than to choose a worse one."""

REGION_TARGET: tuple[Filter, ...] = LASTING + PASSING
REGION_SOURCE: tuple[Filter, ...] = (is_tombstone, is_busy, too_many_snapshots)
LEADER_TARGET: tuple[Filter, ...] = (
    is_tombstone,
    is_offline,
    is_down,
    is_disconnected,
    is_busy,
    is_stopping,
    is_slow,
    is_full,
    is_special,
    rejects_leaders,
)
STEADY_TARGET: tuple[Filter, ...] = (*LEADER_TARGET, is_cut_off, keeps_losing_leaders)
"""Reasons against a leader that has another place to go."""

BALANCE_TARGET: tuple[Filter, ...] = (*STEADY_TARGET, says_slow, is_catching_up)
"""Reasons against a leader that need not move."""

LEADER_SOURCE: tuple[Filter, ...] = (is_tombstone, is_down, is_disconnected)


def refusal(filters: Iterable[Filter], view: View, store: StoreRecord) -> str:
    """The first filter's reason against the store; "" if it passes all."""
    view.examined += 1
    for reason_of in filters:
        reason = reason_of(view, store)
        if reason:
            return reason
    return ""


def leader_target_refusal(view: View, store_id: StoreId, filters: Iterable[Filter] = LEADER_TARGET) -> str:
    """Why the store must not get leaders; "" if it may."""
    store = view.store(store_id)
    return refusal(filters, view, store) if store is not None else "it is not known"


def limit_refusal(view: View, store: StoreRecord, direction: Direction, size_mib: int) -> str:
    """Why the store limit does not allow a change now; "" if it does."""
    if view.limits.allows(store.meta.id, direction, cost(size_mib), view.now_ms):
        return ""
    rate = view.settings.limits(store.meta.id)[direction]
    return f"its store limit ({direction.name.lower()}-peer, {rate:g} a minute) is used up for now"


def passing_refusal(view: View, record: RegionRecord, store: StoreRecord) -> str:
    """Why a suitable store must not get a replica of the region just now; "" if it may."""
    return (
        refusal(PASSING, view, store)
        or limit_refusal(view, store, Direction.ADD, record.size_mib)
        or unreported_refusal(view, store, record.approximate_size_bytes)
    )


def lasting_refusal(view: View, record: RegionRecord, store: StoreRecord, replaced: StoreId | None = None) -> str:
    """Why a store is not suitable for a replica of the region; "" if it is.

    ``replaced`` is the store whose replica it would take over. The replicas must then stay spread at least as well.
    """
    if record.region.peer_on(store.meta.id) is not None:
        return "it holds a replica already"
    reason = refusal(LASTING, view, store) or low_space(view, store, record.approximate_size_bytes)
    if not reason and replaced is not None:
        reason = _isolation_refusal(view, record, store, replaced)
    return reason


def _isolation_refusal(view: View, record: RegionRecord, store: StoreRecord, replaced: StoreId) -> str:
    others, locations = voter_stores(record, replaced), view.locations()
    loss = locations.score(replaced, others) - locations.score(store.meta.id, others)
    if loss == 1:
        return "no replica would be left in the leader-zones"
    if loss > 0:
        return f"the replicas would be less well spread by {', '.join(view.replication.spread_by)}"
    return weakening(view, record, [*others, store.meta.id])
