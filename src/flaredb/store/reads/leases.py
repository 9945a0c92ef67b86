"""Decides whether a lease covers a read. It is the only place where a store's reads rely on one.

Invariant: a read skips the round only if the leader's clock and its client's clock each show that the lease was running
when the client sent it. So one of the two may have stood still, as in a machine that its hypervisor has paused.

Proof. Let the leader have sent heartbeats at its time h, which a quorum has answered. Then no other leader is elected
before a lease's length has passed. Take an earlier request of the same connection that was sent at the client's time
c0, and had arrived at the leader's time s0 < h. It was sent before the heartbeats, by at least h - s0: a pause of the
leader can only have made that longer. So when the client sends a read at its time c, the heartbeats are at most
(c - c0) - (h - s0) old. If that is less than the lease, this replica was the only leader at a moment of the client's
call, and has every write that was acknowledged before the call. No later pause changes that.

A client on the leader's machine is paused with it, so its clock counts only if all replicas are there too. An age far
below zero can mean that the client's clock has stood still, so that proves nothing either.

The proof covers the rows, but no time that the store learns after c. So a request loses its stamp if it is parked, or
is decided at a timestamp that the store chooses. Values expire by a time from before the lease (txn/expiring.py).
An index lookup tells its client how long the lease goes on, and the client drops a response that arrives later
(reach.py).
See docs/design/leaders.md#leases.
"""

from flaredb.model.clocks import ClusterClock
from flaredb.model.limits import CLOCK_RATE_PERCENT
from flaredb.store.replicas.peer import Peer

_SLOWEST = (100 - CLOCK_RATE_PERCENT) / (100 + CLOCK_RATE_PERCENT)
"""The rate of the client's clock by the leader's is at least this."""

ENDLESS_MS = 3_600_000
"""In place of the length of a lease that nobody can end."""

_ROUNDING_MS = 2
"""Largest error of two differences of readings in whole milliseconds."""


class ClientClock:
    """The clock of the client of one connection, and two of its requests by which it is compared with the store's."""

    __slots__ = ("_newer", "_older", "machine")

    def __init__(self, machine: int) -> None:
        self.machine = machine
        """See ClockReport.machine."""
        self._older: tuple[int, int] | None = None
        self._newer: tuple[int, int] | None = None
        """(c0, s0). They lie a lease's length apart, so that one of them precedes any lease that still runs."""

    def stamp(self, sent_ms: int | None) -> Stamp | None:
        """The stamp of a request that has this time, if any."""
        return None if sent_ms is None else (self, sent_ms)

    def note(self, sent_ms: int, now_ms: int, lease_ms: int) -> None:
        """Note that a request with the client's time ``sent_ms`` has arrived by the store's time ``now_ms``."""
        if self._newer is None or now_ms - self._newer[1] >= lease_ms:
            self._older, self._newer = self._newer, (sent_ms, now_ms)

    def shows_running(self, sent_ms: int, start_ms: int, lease_ms: int) -> bool:
        """True if a lease that began at the store's time ``start_ms`` had not ended at the client's ``sent_ms``."""
        return self.left_ms(sent_ms, start_ms, lease_ms) > 0

    def left_ms(self, sent_ms: int, start_ms: int, lease_ms: int) -> float:
        """How much of that lease is known to have been left then."""
        for earlier in (self._newer, self._older):
            if earlier is not None and earlier[1] < start_ms:
                return lease_ms - abs(sent_ms - earlier[0] - (start_ms - earlier[1]) * _SLOWEST + _ROUNDING_MS)
        return 0


Stamp = tuple[ClientClock, int]
"""A client's clock, and what it showed when a request was sent."""


def covers(peer: Peer, stamp: Stamp | None, clocks: ClusterClock) -> bool:
    """True if a read with this stamp needs no round. Pre: the store's time was read after the request had arrived."""
    node = peer.node
    if node.has_one_voter():
        return node.in_lease() and node.commit_to_current_term()  # nobody else can be elected
    if stamp is None:
        return False
    (client, sent_ms), lease_ms = stamp, node.lease_length
    client.note(sent_ms, peer.parts.clock.now, lease_ms)
    if client.machine == clocks.machine:
        for meta in peer.region.peers:
            if meta.id != peer.meta.id and ("peer", meta.store_id) not in clocks.here:
                return False
    return (
        node.in_lease()
        and node.commit_to_current_term()
        and client.shows_running(sent_ms, node.lease_start(), lease_ms)
    )


def left_ms(peer: Peer, stamp: Stamp | None) -> int:
    """For so long after it was sent, a request's lease goes on by its client's clock. Pre: it ``covers`` the stamp."""
    node = peer.node
    if stamp is None or node.has_one_voter():
        return ENDLESS_MS
    return max(int(stamp[0].left_ms(stamp[1], node.lease_start(), node.lease_length)), 1)


def can_read(peer: Peer, stamp: Stamp | None, clocks: ClusterClock) -> bool:
    """True if a lease covers the request, and the replica has all committed rows."""
    return (
        covers(peer, stamp, clocks)
        and peer.node.committed <= peer.applied_index
        and peer.install is None
        and peer.long_write is None
    )
