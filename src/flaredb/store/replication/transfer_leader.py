"""Transfer of leadership: not through the log, but by telling a follower that is up to date to campaign at once.

A transfer is refused, with the reason, where it could leave the region without a leader: the transferee must be a voter
that is alive, neither needs nor installs a snapshot, is close to the end of the log, also in applying it (backlog.py),
and has the membership change that is under way. Source: dissertation section 3.10.
"""

from collections.abc import Iterable

from flaredb.model.ids import PeerId
from flaredb.model.limits import MIB
from flaredb.model.region import Peer as PeerMeta
from flaredb.model.region import PeerRole
from flaredb.raft import Progress, ProgressState
from flaredb.store.replicas.peer import Peer

LAG_ENTRIES_MAX = 1_024
LAG_BYTES_MAX = 8 * MIB
"""A transferee further behind would keep the region without proposals for too long."""


def refusal(peer: Peer, transferee: PeerMeta, *, is_hurried: bool = False) -> str | None:
    """Why leadership is not handed to ``transferee`` now; None if it may be. Pre: the peer leads.

    ``is_hurried``: the transfer need not wait for uncommitted entries.
    """
    node = peer.node
    member = peer.region.peer(transferee.id)
    progress: Progress | None = node.progress.get(transferee.id)
    if member is None or progress is None:
        return f"peer {transferee.id} is not a member of region {peer.region.id}"
    if member.role in (PeerRole.LEARNER, PeerRole.DEMOTING_VOTER):
        return f"peer {transferee.id} is a {member.role.name.lower()}, not a voter"
    if not progress.is_alive():
        return f"peer {transferee.id} on store {transferee.store_id} has not been heard of lately"
    if progress.state is ProgressState.Snapshot or progress.pending_request_snapshot:
        return f"peer {transferee.id} waits for a snapshot"
    if peer.reports.is_filling(transferee.id, peer.parts.clock.now):
        return f"peer {transferee.id} is installing a snapshot, or has much of its log to apply"
    needed = node.committed if is_hurried else node.last_index
    if progress.matched < min(node.pending_conf_index, needed):
        return f"peer {transferee.id} does not have the membership change under way"
    lag = needed - progress.matched
    if lag > LAG_ENTRIES_MAX:
        return f"peer {transferee.id} is {lag} entries behind, more than {LAG_ENTRIES_MAX}"
    if progress.next_idx <= peer.storage.apply_state.truncated_index:
        return f"peer {transferee.id} needs a snapshot"
    stored = max(progress.matched, peer.storage.apply_state.truncated_index)
    if peer.storage.exceeds(stored, node.committed, LAG_BYTES_MAX):
        return f"peer {transferee.id} lacks more than {LAG_BYTES_MAX // MIB} MiB of the log"
    return None


def transfer_leader(peer: Peer, transferees: Iterable[PeerMeta], *, is_hurried: bool = False) -> str | None:
    """Hand over to the transferee with the longest log. Returns None once the transfer has begun, or why it has not."""
    progress = peer.node.progress
    reasons: list[str] = []
    best: PeerMeta | None = None
    for transferee in transferees:
        if transferee.id == peer.meta.id:
            return None
        reason = refusal(peer, transferee, is_hurried=is_hurried)
        if reason is not None:
            reasons.append(reason)
        elif best is None or progress[transferee.id].matched > progress[best.id].matched:
            best = transferee
    if best is None:
        return "; ".join(reasons) or f"region {peer.region.id} has no other voter"
    peer.node.transfer_leader(best.id)
    return None


def cancel_if_behind(peer: Peer, transferee: int) -> None:
    """Take writes again if the transferee has said meanwhile that it cannot serve."""
    if peer.reports.is_filling(PeerId(transferee), peer.parts.clock.now):
        peer.node.transfer_leader(peer.meta.id)


def transfer_to_anyone(peer: Peer) -> str | None:
    """Hand over to the other replica with the longest log, because this store is about to stop."""
    return transfer_leader(peer, [meta for meta in peer.region.peers if meta.id != peer.meta.id])
