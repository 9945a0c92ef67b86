"""The leader's side of a follower's reads of the database. The follower's side is in rounds.py.

A request for a read index is a read like any other: it passes the checks of checks.py, and runs once the leader is
confirmed. Then the leader notes the timestamp and the keys, as if it served those reads itself. So every
commit that chooses its timestamp from now on chooses one above them. It waits until those that have chosen already are
applied, and responds with its applied index.

A request confirms the leader by itself if the two replicas are a quorum. The follower sent it after its reads had
arrived, and had then voted in no later term than the leader's. Nor has the leader, so no other had been elected. The
follower accepts the response only if that still holds for itself. With more voters, a round confirms the leader.
See docs/design/leaders.md#follower-reads.
"""

from flaredb.model.commands import ReadIndex, Request
from flaredb.model.errors import NotLeader
from flaredb.store.intake import await_timestamp, take_request
from flaredb.store.reads import rounds
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.deciding import can_decide
from flaredb.wire.peers.messages import ReadIndexRequest


def on_read_index_request(store: StoreState, asked: ReadIndexRequest) -> None:
    """Admit a follower's request. ``StoreState.reply`` sends the response, or the refusal."""
    take_request(store, Request(None, ReadIndex(asked), asked.region_id, asked.version, asked.to_peer, asked.to_store))


def confirm_by_askers(peer: Peer) -> None:
    """Confirm the waiting requests of followers that form a quorum with this leader."""

    def makes_quorum(request: Request) -> bool:
        asker = peer.region.peer_on(request.command.asked.from_store) if type(request.command) is ReadIndex else None
        return asker is not None and peer.node.has_quorum((peer.meta.id, asker.id))

    if peer.reads.waiting and peer.is_leader and peer.node.commit_to_current_term():
        rounds.confirm_proven(peer, makes_quorum)


def run_read_index(store: StoreState, peer: Peer, request: Request, command: ReadIndex) -> None:
    """Respond to a request that is confirmed, or let it wait. Pre: the region has the range that the follower knows."""
    asked: ReadIndexRequest = command.asked
    if not can_decide(peer):
        store.answer(request, NotLeader(peer.region.id, None))
        return
    if not store.pd_time.answered(number := store.pd_time.request_once(peer)):
        await_timestamp(store, request, number)
        return
    if command.noted_in_term != peer.term:
        store.read_times.note_verified(asked.max_ts)
        command.refused_keys = [key for key in asked.keys if not store.single_gets.note_get(key, peer.txns)]
        command.noted_in_term, command.last_index = peer.term, peer.last_index
        command.noted_ts = store.read_times.max_ts
    if not _awaits_commits(peer, request, command):
        store.answer(request, asked.response(peer.applied_index, peer.term, command.noted_ts, command.refused_keys))


def _awaits_commits(peer: Peer, request: Request, command: ReadIndex) -> bool:
    """Later commits do not count, or a steady stream of them would never let it go."""
    return peer.applied_index < command.last_index and peer.txns is not None and peer.txns.bars_all(request)
