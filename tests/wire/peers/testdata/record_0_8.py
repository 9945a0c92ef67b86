"""Prints frames_0_8.txt. Run it with the root and src/ of a checkout of 0.8 as PYTHONPATH."""

from flaredb.store.ranges.piece_sizes import tell_pieces
from flaredb.wire.envelopes import RaftEnvelope
from flaredb.wire.link_probes import Probe, probe_envelope
from flaredb.wire.peer_stream import encode_envelopes_frame
from flaredb.wire.suspects import suspects_envelope
from tests.store.harness import Cluster, put, region

from flaredb import __version__
from flaredb.model.clocks import ClockReport
from flaredb.raft import Message, MessageType
from flaredb.store.health.speed import SpeedReport
from flaredb.store.hibernation import store_beats, store_liveness
from flaredb.store.replicas import removal
from flaredb.store.snapshots.filling import NOTICE
from flaredb.store.txn import deadlocks
from flaredb.wire.clocks import clock_envelope

assert __version__ == "0.8.0"
cluster = Cluster([region(1, b"", b"")])
cluster.send(cluster.await_leader(1), cluster.newest(1), put(b"key", b"value"))
cluster.run_for(200)
print("election and write", encode_envelopes_frame(cluster.sent).hex(), sep="\t")
store = cluster.nodes[1].store
peer, partner = store.peers[1], store.liveness._known[2]


def record(name, send, *arguments):
    send(*arguments)
    print(name, encode_envelopes_frame(store.outbox.take_messages()[2]).hex(), sep="\t")


store.now_ms, store.liveness._start_id, partner.beat_ms, partner.beat_came_ms = 900, 77, 500, 800
store.speed.own = SpeedReport(250, True)
record("slow store", store_beats._send_beat, store, 2)
store.speed.own, store.space.is_full, store.liveness.has_many = SpeedReport(0, False), True, True
record("full store", store_beats._send_beat, store, 2)
store.space.is_full, store.is_leaving, partner.asked_until = False, True, None
record("stopping store", store_beats._send_beat, store, 2)
beat = store.liveness.beat(2, 900)
beat.from_peer = store_liveness.UNSTATED
record("store before 0.7", store.outbox.put, beat)
record("clock", store.outbox.put, clock_envelope(1, 2, ClockReport(1, 2, True, 3, 4, 5, 6, 7, 8)))
record("suspects", store.outbox.put, suspects_envelope(1, 2, {3: 5, 1: 0}))
for name, stores in {"probe": (1, 2, 3), "padded probe": (3, 1, 2), "returning probe": (2, 3, 1)}.items():
    record(name, store.outbox.put, probe_envelope(1, Probe(*stores, 8, 900)))
for kind in deadlocks._Kind:
    record(kind.name.lower(), deadlocks._send, store, 2, deadlocks._News(kind, [(5, 6, b"a"), (6, 5, b"b")]))
vote = RaftEnvelope(1, 12, 2, 11, 1, 3, 4, Message(MessageType.MsgRequestPreVote))
record("tombstone", removal.send_tombstone_notice, store, vote, 11, peer.region)
record("merge", removal.send_merge_notice, store, vote, 7, 9)
record("filling", store.outbox.add, peer, [Message(NOTICE, 12, 11, peer.term, reject=True)])
record("filled", store.outbox.add, peer, [Message(NOTICE, 12, 11, peer.term)])
record("pieces", tell_pieces, store, peer, [b"m"], [(100, 2), (300, 4)])
