"""Table files that are written while their snapshot arrives: seen by nobody, and used only for that very file."""

import pytest

from flaredb.engine.base import Pressure
from flaredb.engine.memory_bulk import MemoryLoad
from flaredb.model.commands import DELETE, Write
from flaredb.model.orders import ChangePeers, PeerChange
from flaredb.model.region import Peer
from flaredb.server.observe.peer_counters import SnapshotCounters
from flaredb.server.peers.snapshot_limits import SnapshotLimits
from flaredb.server.store.snapshots import StoreSnapshots
from flaredb.store.messages import SnapshotArriving, SnapshotReceived, SnapshotSent
from flaredb.store.snapshots import install
from flaredb.store.txn.range_records import load_range_records
from flaredb.wire.snapshots import encode_chunk
from tests.store.harness import cut_chunks
from tests.store.kept_snapshots import KeptSnapshot
from tests.store.move_rig import LEARNER, NEW, R1, REMOVE, cluster, fill, follower_of
from tests.store.txn.test_ranges import delete_range, filled

ROW_BYTES = len(b"key0000") + 50


class Transfer:
    """The next snapshot of a cluster. The test decides how far it has come."""

    def __init__(self, made, cause):
        taken = []
        made.carry = lambda node, effect: taken.append((node, effect))
        cause()
        self.sender, effect = made.run_until(lambda: taken)[0]
        del made.carry
        self.made, self.envelope, self.node = made, effect.envelope, made.nodes[effect.to_store]
        self.chunks, self.read = cut_chunks(effect), 0
        transfer = self

        class Counted(KeptSnapshot):
            def chunks(self):
                for chunk in transfer.chunks:
                    transfer.read += 1
                    yield chunk

        self.file = Counted("arriving", self.chunks)

    @property
    def head_start(self):
        return self.node.store.installer.head_start

    def arrive(self, count=None):
        count = count or len(self.chunks)
        self.node.inbox.append(SnapshotArriving(self.envelope, self.file, count, sum(map(len, self.chunks[:count]))))
        self.made.run_for(300)

    def end(self, succeeds=True):
        if succeeds:
            self.node.files._files[self.file.name] = self.file
            self.node.inbox.append(SnapshotReceived(self.envelope, self.file))
        self.node.inbox.append(SnapshotArriving(self.envelope, self.file))
        self.sender.inbox.append(SnapshotSent(self.envelope.region_id, self.envelope.to_peer, succeeds))

    def check_caught_up(self, peer=NEW):
        self.made.await_caught_up(1, peer)
        assert self.made.rows(self.node.id) == self.made.rows(self.made.await_leader(1).id)
        assert self.head_start.file is None
        self.made.run_until(lambda: not self.node.files)


def new_replica(**config):
    made = cluster(**{"install_slice_bytes": 100, "bulk_load_bytes_min": 0, **config})
    fill(made, 40, value_bytes=50)
    return Transfer(made, lambda: made.order(1, ChangePeers((PeerChange(LEARNER, NEW),))))


def change_rows(made):
    assert made.call(made.await_leader(1), made.newest(1), Write([(DELETE, 0, b"key0000")], 7)) is None
    assert made.put(made.newest(1), b"key0001", b"later") is None


@pytest.mark.parametrize("arrived", [1, 3, None])
def test_rows_are_read_once_as_they_arrive_and_stay_unseen(arrived):
    transfer = new_replica()
    transfer.arrive(arrived)
    assert transfer.read == (arrived or len(transfer.chunks))
    assert not transfer.made.rows(4)
    assert (transfer.node.store.has_work(), transfer.node.store.applying_snapshots) == (False, 0)
    transfer.end()
    transfer.check_caught_up()
    assert transfer.read == len(transfer.chunks)
    stats = transfer.node.store.peers[R1].stats
    assert (stats.keys, stats.size_bytes) == (40, 40 * ROW_BYTES)


@pytest.mark.parametrize("hindrance", ["small", "full disk", "no room"])
def test_rows_wait_for_their_installation(hindrance, monkeypatch):
    transfer = new_replica(bulk_load_bytes_min=1 << 20 if hindrance == "small" else 0)
    with monkeypatch.context() as patch:
        if hindrance == "no room":
            patch.setattr(type(transfer.node.engine), "make_room", lambda _engine, size_bytes=0: size_bytes < 1 << 20)
        transfer.node.store.space.is_full = hindrance == "full disk"
        transfer.arrive()
        assert (transfer.read, transfer.node.store.has_work()) == (0, False)
    transfer.node.store.space.is_full = False
    transfer.end()
    transfer.check_caught_up()


def test_a_snapshot_that_outgrows_its_estimate_needs_no_room_for_the_tables_that_it_has(tmp_path, monkeypatch):
    transfer = new_replica()
    transfer.arrive()
    server = StoreSnapshots(str(tmp_path), SnapshotLimits(), SnapshotCounters())
    server._store, room_bytes = transfer.node.store, 2 * 5_000 - 40 * ROW_BYTES
    monkeypatch.setattr(type(transfer.node.engine), "make_room", lambda _engine, size_bytes: size_bytes <= room_bytes)
    assert server._make_room(R1, 5_000, 0) is None
    assert server._make_room(R1, 5_001, 0) is not None
    assert server._make_room(R1 + 1, 5_000, 0) is not None, "another snapshot does"


def test_rows_that_have_arrived_are_not_written_once_the_disk_is_full():
    transfer = new_replica()
    news = SnapshotArriving(transfer.envelope, transfer.file, len(transfer.chunks), 10_000)
    transfer.made.step_node(transfer.node, [news])
    transfer.node.store.space.is_full, read = True, transfer.read
    transfer.made.run_for(100)
    assert transfer.read == read < len(transfer.chunks)
    assert not transfer.node.store.has_work()


def test_the_flush_before_the_tables_waits_for_room(monkeypatch):
    transfer, flushes = new_replica(), []
    transfer.arrive()
    monkeypatch.setattr(MemoryLoad, "prepare", lambda load: flushes.append(load))
    with monkeypatch.context() as patch:
        patch.setattr(
            type(transfer.node.engine), "make_room", lambda _, size_bytes=0: size_bytes != transfer.file.size_bytes
        )
        transfer.end()
        transfer.made.run_for(100)
        assert (transfer.node.store.applying_snapshots, flushes) == (1, [])
    transfer.check_caught_up()
    assert len(flushes) == 1


@pytest.mark.parametrize("then", ["breaks", "is not told to have ended", "crash"])
def test_the_next_snapshot_gets_no_row_of_a_transfer_that_failed(then):
    transfer = new_replica()
    made = transfer.made
    transfer.arrive()
    change_rows(made)
    transfer.end(succeeds=False)
    if then == "is not told to have ended":
        ended = transfer.node.inbox.pop()
        made.await_caught_up(1, NEW)
        assert transfer.head_start.written_bytes(R1) == 40 * ROW_BYTES
        transfer.node.inbox.append(ended)
        made.round()
    elif then == "crash":
        made.crash(4, "prefix")
        transfer.node = made.restart(4)
    transfer.check_caught_up()


def test_a_snapshot_that_is_refused_in_the_end_leaves_nothing():
    transfer = new_replica()
    transfer.arrive()
    transfer.made.change(1, (REMOVE, NEW))
    transfer.made.run_until(lambda: R1 not in transfer.node.store.peers, 60_000)
    transfer.end()
    transfer.made.run_for(100)
    assert (transfer.head_start.file, transfer.made.rows(4), len(transfer.node.files)) == (None, [], 0)


@pytest.mark.parametrize("rounds", range(1, 5))
def test_a_crash_while_the_tables_are_taken_in_begins_again_from_the_file(rounds, monkeypatch):
    monkeypatch.setattr(install, "INGEST_BYTES", 10 * ROW_BYTES)
    transfer = new_replica()
    transfer.arrive()
    transfer.end()
    for _ in range(rounds):
        transfer.made.round()
    transfer.made.crash(4, "prefix")
    transfer.node = transfer.made.restart(4)
    transfer.node.files.sweep(transfer.node.store.snapshot_names)
    transfer.check_caught_up()


def test_the_tables_are_taken_in_a_few_in_each_step_and_not_during_a_flush(monkeypatch):
    monkeypatch.setattr(install, "INGEST_BYTES", 10 * ROW_BYTES)
    transfer = new_replica()
    transfer.arrive()
    transfer.node.engine.backlog = Pressure(unflushed_memtables=1)
    transfer.end()
    transfer.made.run_for(500)
    assert (transfer.made.rows(4), transfer.node.store.has_work()) == ([], False)
    transfer.node.engine.backlog = Pressure()
    counts = []
    while transfer.node.store.applying_snapshots:
        transfer.made.step_node(transfer.node, [])
        counts.append(len(transfer.made.rows(4)))
    assert counts == [10, 20, 30, 40]


def test_a_follower_keeps_its_old_rows_until_the_snapshot_is_whole():
    made = cluster(bulk_load_bytes_min=0, raft_log_gc_count_limit=30, raft_log_gc_threshold=10)
    fill(made, 10)
    made.run_for(200)
    behind = follower_of(made, 1)
    old = made.rows(behind.store_id)
    made.crash(behind.store_id, "all")
    fill(made, 60, value_bytes=50)
    change_rows(made)
    made.run_until(lambda: made.await_leader(1).store.peers[R1].storage.apply_state.truncated_index > 40)
    transfer = Transfer(made, lambda: made.restart(behind.store_id))
    transfer.arrive()
    assert (transfer.read, made.rows(behind.store_id)) == (len(transfer.chunks), old)
    transfer.end()
    transfer.check_caught_up(behind)


def test_a_file_that_could_not_be_read_early_is_read_again_from_its_start():
    transfer = new_replica()
    sound, transfer.chunks[2] = transfer.chunks[2], encode_chunk(0, [(b"a", b"")])[:-1]
    transfer.arrive()
    transfer.arrive()
    assert (transfer.read, transfer.head_start.written_bytes(R1)) == (3, 0)
    transfer.chunks[2] = sound
    transfer.end()
    transfer.check_caught_up()


def test_the_records_of_range_deletes_wait_for_the_installation():
    rig = filled()
    delete_range(rig)
    node = next(node for node in rig.live() if node is not rig.leader)
    rig.change(1, (REMOVE, rig.region.peer_on(node.id)))
    rig.run_until(lambda: 1 not in node.store.peers)
    node.store.installer.head_start._config = node.config.changed(bulk_load_bytes_min=0)
    new = Peer(900, node.id)
    transfer = Transfer(rig, lambda: rig.order(1, ChangePeers((PeerChange(LEARNER, new),))))
    transfer.arrive()
    assert transfer.head_start.written_bytes(R1)
    assert (load_range_records(node.engine, 1), node.store.has_work()) == (None, False)
    transfer.end()
    transfer.check_caught_up(new)
    assert load_range_records(node.engine, 1).all() == load_range_records(rig.leader.engine, 1).all() != []


@pytest.mark.parametrize("keys", [[b"z", b"y"], [b"a"]], ids=["in a chunk", "between chunks"])
def test_a_learner_asks_for_another_snapshot_if_rows_are_out_of_order(keys):
    transfer = new_replica()
    transfer.chunks.append(encode_chunk(0, [(key, b"") for key in keys]))
    transfer.arrive()
    transfer.end()
    transfer.check_caught_up()
