"""Linearizable reads: by the leader's lease, or by a ReadIndex round that many share (dissertation section 6.4).

By lease: if one covers a read (leases.py), all that was acknowledged before it is committed here; the read runs as soon
as that is applied, mostly within the step that took it. It waits for no message and no sync.

By round: at most one round of a region is under way; reads that arrive meanwhile wait for the next one, because a
round only covers what arrived before it began. A round that stays unanswered is repeated under a new name, so that a
late answer to the first can never pass for the second (etcd issue 20418). No read joins it then, so the late answer
still counts, however long the link is.
"""

from collections import deque
from collections.abc import Callable
from itertools import filterfalse, groupby
from operator import attrgetter

from flaredb.model.clocks import ClusterClock
from flaredb.model.commands import Request
from flaredb.raft import ReadState
from flaredb.store.reads import leases
from flaredb.store.reads.queue import Round
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.outbox import Outbox

_STAMP = attrgetter("stamp")


def confirm_by_lease(peer: Peer, clocks: ClusterClock) -> None:
    """Confirm the waiting reads that a lease covers. They run once all committed entries are applied."""
    reads = peer.reads
    covered: list[Request] = []
    others: list[Request] = []
    for stamp, requests in groupby(reads.waiting, _STAMP):
        (covered if leases.covers(peer, stamp, clocks) else others).extend(requests)
    if covered:
        reads.counts.by_lease += len(covered)
        reads.confirmed.append((peer.node.committed, covered))
        reads.waiting = others


def confirm_proven(peer: Peer, is_proven: Callable[[Request], bool]) -> None:
    """Confirm the waiting reads that bring their own proof of this leader (read_index.py)."""
    if proven := list(filter(is_proven, peer.reads.waiting)):
        peer.reads.waiting = list(filterfalse(is_proven, peer.reads.waiting))
        confirm(peer, peer.node.committed, proven)


def count_by_lease(peer: Peer) -> None:
    """Count a read that was answered by lease without waiting here (lone_get.py)."""
    peer.reads.counts.by_lease += 1


def start_round(peer: Peer, now_ms: int) -> bool:
    """Start a round for the waiting reads, unless one is under way or no leader is known. True if started."""
    reads = peer.reads
    if not reads.waiting or reads.round is not None:
        return False
    node = peer.node
    if peer.is_leader:
        if not node.commit_to_current_term():
            return False
    elif not node.leader_id:
        return False
    reads.round = Round([peer.parts.round_names.next()], now_ms, reads.waiting)
    reads.waiting = []
    peer.node.read_index(reads.round.names[0])
    return True


def begin_own_round(peer: Peer, begun: Round) -> None:
    """Start a round that does not go through Raft (follower_reads.py). Pre: it has the first of the waiting reads."""
    peer.reads.round = begun
    del peer.reads.waiting[: len(begun.requests)]


def repeat_lost_round(peer: Peer, now_ms: int, patience_ms: int, outbox: Outbox) -> bool:
    """Repeat a round that got no answer for ``patience_ms``, or end it if no read is left. True if it did either."""
    current = peer.reads.round
    if current is None or now_ms - current.started_ms < patience_ms * (current.repeats + 1):
        return False
    current.repeats += 1
    if not current.requests:
        peer.reads.round = None
    elif current.asked is not None:
        outbox.put(current.asked)
    else:
        current.names.append(peer.parts.round_names.next())
        peer.node.read_index(current.names[-1])
    return True


def on_read_states(peer: Peer, read_states: list[ReadState]) -> None:
    """Confirm the reads of a round that a quorum has answered. They run once its index is applied."""
    reads = peer.reads
    for state in read_states:
        if reads.round is not None and state.request_ctx in reads.round.names:
            confirm(peer, state.index, end_round(peer))


def confirm(peer: Peer, index: int, requests: list[Request]) -> None:
    """Let the reads of a round run once the index is applied."""
    reads = peer.reads
    reads.counts.by_round += len(requests)
    # Reads by lease that came after the round began may have been confirmed before it, at a later index.
    reads.confirmed.append((max(index, reads.confirmed[-1][0]) if reads.confirmed else index, requests))


def end_round(peer: Peer) -> list[Request]:
    """End the round that is under way, and return its reads."""
    ended, peer.reads.round = peer.reads.round, None
    assert ended is not None
    return ended.requests


def take_runnable(peer: Peer) -> list[Request]:
    """Remove and return the confirmed reads whose index is applied."""
    confirmed = peer.reads.confirmed
    runnable: list[Request] = []
    while confirmed and confirmed[0][0] <= peer.applied_index:
        runnable += confirmed.popleft()[1]
    return runnable


def take_unapplied(peer: Peer, is_due: Callable[[Request], bool]) -> list[Request]:
    """Remove and return those of the confirmed reads that are due, and whose index is not applied."""
    taken: list[Request] = []
    for index, requests in peer.reads.confirmed:
        if (index > peer.applied_index or peer.install is not None) and any(map(is_due, requests)):
            peer.reads.note_overdue(index)
            taken += filter(is_due, requests)
            requests[:] = [request for request in requests if not is_due(request)]
    if taken:
        peer.reads.confirmed = deque(each for each in peer.reads.confirmed if each[1])
    return taken


def await_entry(peer: Peer, index: int, request: Request) -> None:
    """Run a confirmed read again once an entry that was proposed for it is applied."""
    peer.reads.confirmed.append((index, [request]))


def await_next_entry(peer: Peer, request: Request) -> None:
    """Let a confirmed read wait until the next entry is applied, because a part of it is (long_write.py)."""
    peer.reads.confirmed.appendleft((peer.applied_index + 1, [request]))


def confirm_again(peer: Peer) -> None:
    """Ask the leader again at which index the reads may run, because a snapshot was installed.

    The snapshot may have a part of a long write behind its index. A leader that has applied that names a later one.
    """
    reads = peer.reads
    confirmed = [request for _, requests in reads.confirmed for request in requests]
    reads.confirmed.clear()
    reads.waiting = confirmed + take_unconfirmed(peer)


def take_unconfirmed(peer: Peer) -> list[Request]:
    """Remove and return the reads that are not confirmed yet. After a leader change they must be checked again."""
    reads = peer.reads
    requests = (reads.round.requests if reads.round else []) + reads.waiting
    reads.round = None
    reads.waiting = []
    return requests


def take_expired(peer: Peer, now_ms: int) -> list[Request]:
    """Remove and return the reads whose deadline has passed."""
    reads = peer.reads
    expired = [request for request in reads.waiting if request.deadline_ms <= now_ms]
    if expired:
        reads.waiting = [request for request in reads.waiting if request.deadline_ms > now_ms]
    if reads.round is not None and reads.round.requests and reads.round.requests[0].deadline_ms <= now_ms:
        expired += [request for request in reads.round.requests if request.deadline_ms <= now_ms]
        reads.round.requests = [request for request in reads.round.requests if request.deadline_ms > now_ms]
    while reads.confirmed and reads.confirmed[0][1] and reads.confirmed[0][1][0].deadline_ms <= now_ms:
        expired += reads.confirmed.popleft()[1]
    return expired
