"""Suspends reads by lease for as long as the clocks of this store and another differ by more than leases allow.

It is not known which of the two clocks is wrong, and it does not matter: the store with the slower one stops reading by
lease, in all its regions. It confirms reads by ReadIndex rounds instead, which do not depend on clocks.

The rule is that leases are trusted exactly while no responding store's clock is proved too fast. Leases assume a
bounded clock drift: each clock's rate may be off by CLOCK_RATE_PERCENT, so two may differ by 105 : 95.
clock_watch.py proves a larger ratio from heartbeats, and withdraws that only after a whole window of good samples.
See docs/design/leaders.md#leases.
"""

from flaredb.store.state import StoreState


def update_lease_trust(store: StoreState) -> None:
    """Suspend leases, or allow them again, depending on the clocks of other stores (store_liveness.py)."""
    if not store.config.raftstore.lease_ms:
        return
    fast = store.liveness.fast_stores()
    is_trusted = not fast
    if is_trusted == store.lease_clock.is_trusted:
        return  # unchanged
    store.lease_clock.is_trusted = is_trusted
    if not is_trusted:
        store.lease_suspensions += 1
        text = "clocks differ by more than leases allow: reads by lease are suspended"
        store.note(text, level="ERROR", faster_than_here=fast)
        return
    for peer in store.awake.values():  # their leases were measured by a clock that was in doubt
        peer.node.void_lease()
    store.note("clocks agree again: reads by lease are back")
