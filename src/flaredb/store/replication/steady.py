"""The shortcut for the next entry of a steady region, and for its acknowledgement (raft/steady.py).

It takes only messages that incoming.py and sanity.py would pass on to Raft as they are.
See docs/design/cores.md#fast-paths.
"""

from flaredb.raft import EntryType, MessageType
from flaredb.store.replicas.peer import Peer
from flaredb.store.state import StoreState
from flaredb.wire.entries import EntryCorrupted
from flaredb.wire.long_writes import check_received
from flaredb.wire.peers.envelopes import Flat

_APPEND = MessageType.MsgAppend
_NORMAL = EntryType.EntryNormal


def take_steady_message(store: StoreState, flat: Flat) -> bool:
    """Handle an append or acknowledgement. False: nothing was done, and it must take the usual way."""
    peer = store.awake.get(flat.region_id)
    sender = flat.from_peer
    if (
        peer is None
        or not flat.to == flat.to_peer == peer.meta.id
        or not flat.conf_ver == peer.heard_conf_ver >= peer.region.epoch.conf_ver
        or sender != flat.from_
        or sender not in peer.contacts.store_of
    ):
        return False
    if flat.msg_type is _APPEND:
        if not _take_append(store, peer, flat):
            return False
    else:
        has_committed = peer.node.hear_ack(sender, flat.term, flat.index)
        if has_committed is None:
            return False
        if has_committed:
            store.touched.add(flat.region_id)
    peer.contacts.hear(sender, store.now_ms)
    return True


def _take_append(store: StoreState, peer: Peer, flat: Flat) -> bool:
    config = store.config
    if len(flat.entries) != 1 or store.syncs.unsynced_bytes > config.raftstore.max_unsynced_size_bytes:
        return False
    kind, term, index, data, context = flat.entries[0]
    if kind is not _NORMAL or context or not 0 < term == flat.term == flat.log_term or not 1 < index == flat.index + 1:
        return False
    if not store.space.is_roomy_for(len(data)):
        store.space.note_dropped(len(data))
        return False
    try:
        check_received(data)
    except EntryCorrupted:
        return False
    committed = peer.node.committed
    if not peer.node.hear_append(flat.from_peer, term, index, data, flat.commit):
        return False
    if flat.commit > committed:
        store.touched.add(flat.region_id)
    else:
        store.appended.append(flat.region_id)
    return True
