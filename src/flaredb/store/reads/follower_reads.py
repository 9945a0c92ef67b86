"""A follower serves reads of the database at an index that its leader names (the leader: read_index.py).

Such a round (rounds.py) takes the place of Raft's, because the leader must learn what is read. The follower never asks
again after a refusal: it sends the round's clients to the leader, as it does if it lags, and at once if it knows that
it cannot catch up. See docs/design/leaders.md#follower-reads.
"""

from flaredb.model.commands import Request, TxnRead
from flaredb.model.errors import NotLeader
from flaredb.store.messages import SendRaft
from flaredb.store.reads import rounds
from flaredb.store.reads.queue import Round
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.store.txn.single_gets import refuse_get
from flaredb.txn.commands import MAX_TS, Isolation, KvGet
from flaredb.txn.decide import ts_read
from flaredb.wire.peers.messages import ReadIndexRequest, ReadIndexResponse

KEYS_BYTES_MAX = 32 * 1024
"""A round takes no further reads once its single gets have keys of this size."""

LAG_MS = 200
"""How long a read waits for the follower to apply what the leader had applied."""


def start_round(store: StoreState, peer: Peer) -> bool:
    """Start a round for the waiting reads if that is possible: one of these, or Raft's. True if Raft has work then."""
    reads = peer.reads
    if peer.is_leader or reads.round is not None or not any(map(_is_for_database, reads.waiting)):
        return rounds.start_round(peer, store.now_ms)
    leader = peer.leader()
    if leader is None:
        return False
    keys: dict[bytes, None] = {}
    size_bytes = count = 0
    for request in reads.waiting:
        if size_bytes >= KEYS_BYTES_MAX:
            break
        count += 1
        if type(request.command) is TxnRead:
            _prepare(store, request.command)
        if (key := _single_key(request)) is not None and key not in keys:
            keys[key] = None
            size_bytes += len(key)
    name, region, max_ts = peer.parts.round_names.next(), peer.region, store.read_times.max_ts
    asked = ReadIndexRequest(
        store.store_id, leader.store_id, region.id, leader.id, region.epoch.version, name, max_ts, list(keys)
    )
    rounds.begin_own_round(peer, Round([name], store.now_ms, reads.waiting[:count], asked))
    store.emit(SendRaft(leader.store_id, [asked]))
    return False


def _is_for_database(request: Request) -> bool:
    return request.replica_read and type(request.command) is TxnRead


def _prepare(store: StoreState, read: TxnRead) -> None:
    """Let this store's ``max_ts`` cover the read."""
    read.leader_ts = 0
    store.read_times.note(ts_read(read.command))
    store.expiring.note_pd_time(read)


def _single_key(request: Request) -> bytes | None:
    """The key of a single get, which has no timestamp."""
    get = request.command.command if type(request.command) is TxnRead else None
    return get.key if type(get) is KvGet and get.version == MAX_TS and get.isolation is Isolation.RC_CHECK_TS else None


def on_read_index_response(store: StoreState, response: ReadIndexResponse) -> None:
    """Confirm the reads of a round, which run once the index is applied; or refuse them."""
    peer = store.awake.get(response.region_id)
    if peer is None or (current := peer.reads.round) is None or response.name != current.names[0]:
        return
    store.touched.add(response.region_id)
    is_outdated = response.term < peer.term  # another leader may have been elected before the response was made
    if not response.index or is_outdated or (response.index > peer.applied_index and _cannot_catch_up(store, peer)):
        _refuse(store, peer, rounds.end_round(peer))
        return
    noted, refused_keys = [], set(response.refused_keys)
    for request in rounds.end_round(peer):
        if refused_keys and (key := _single_key(request)) in refused_keys:
            store.answer(request, refuse_get(key))
            continue
        if type(read := request.command) is TxnRead:
            read.leader_ts, read.lags_from_ms = response.max_ts, store.now_ms + LAG_MS
        noted.append(request)
    if noted:
        rounds.confirm(peer, response.index, noted)
        if response.index > peer.node.committed:
            store.read_indexes.note(response)


def _cannot_catch_up(store: StoreState, peer: Peer) -> bool:
    """True if its disk is full or slow, or if it still lacks an index for which reads have waited in vain."""
    return store.space.is_full or store.speed.has_slow_disk or peer.applied_index < peer.reads.overdue_index


def learn_commits(store: StoreState) -> None:
    """Commit up to the read indexes whose entries have arrived. Else the reads would wait for the next heartbeat."""
    for response in store.read_indexes.take():
        peer = store.awake.get(response.region_id)
        if peer is None or not peer.reads.confirmed or response.index <= peer.node.committed:
            continue
        if peer.node.learn_commit(response.index, response.term):
            store.touched.add(response.region_id)
        else:
            store.read_indexes.note(response)


def expire_lagging(store: StoreState, peer: Peer) -> None:
    """Refuse the reads whose index this follower has not applied within LAG_MS."""

    def lags(request: Request) -> bool:
        read = request.command
        return type(read) is TxnRead and read.leader_ts > 0 and read.lags_from_ms <= store.now_ms

    if peer.reads.confirmed and not peer.is_leader:
        _refuse(store, peer, rounds.take_unapplied(peer, lags))


def _refuse(store: StoreState, peer: Peer, requests: list[Request]) -> None:
    for request in requests:
        store.answer(request, NotLeader(peer.region.id, peer.leader()))
