"""The index beside full disks, damaged and deleted rows, short runs of a directory, and an earlier release."""

import pytest

from flaredb.engine.base import BadBlock
from flaredb.engine.rocks import open_rocks
from flaredb.model.commands import PUT_EXPIRING, TxnRead, Write
from flaredb.model.orders import ChangeKind, TransferLeader
from flaredb.model.region import Peer
from flaredb.store.index.change_index import ChangeIndex
from flaredb.store.replication.raft_storage import RaftStorage
from flaredb.store.snapshots.install import SnapshotInstaller
from flaredb.store.txn import garbage
from flaredb.txn.commits import Commits, ReadCommits, behind
from flaredb.txn.rows import encode_key
from tests.store import harness
from tests.store.test_scans import counting
from tests.store.txn.rig import Rig, commit, prewrite
from tests.store.txn.test_garbage import raise_safe_point
from tests.store.writes.test_full_disks import fill as fill_disks

from .test_costs import HOUR_MS, collect, events, fill, next_period, put, small_feeds, started  # noqa: F401
from .test_kept import Movable


def test_a_put_that_commits_after_its_expiry_is_collected():
    rig = started()
    collect(rig)
    command = prewrite(ts := rig.take_ts(), b"a")
    command.command.mutations[0].expires_ms = rig.now_ms + 100
    assert not rig.do(command).errors
    for _ in range(2):
        next_period(rig)
    between = rig.take_ts()
    assert rig.do(commit(ts, rig.take_ts(), b"a")).error is None
    raise_safe_point(rig, between)
    rig.run_for(300)
    for _ in range(3):
        next_period(rig)
        collect(rig)
    assert not rig.rows(rig.leader.id, "txn-latest")


@pytest.mark.thorough
def test_a_wide_watch_gets_past_deleted_index_rows(tmp_path, monkeypatch):
    engines = []
    monkeypatch.setattr(
        harness, "MemoryEngine", lambda: engines.append(open_rocks(str(tmp_path / str(len(engines))))) or engines[-1]
    )
    try:
        rig = started()
        rig.split(rig.region, encode_key(b"m"))
        where = rig.holder(encode_key(b"row"))
        assert where.id == 1
        fill(rig, 400, ttl_ms=700_000)
        fill(rig, 400)  # deletes the rows of the expiries
        rig.leader.store.followed.view.deleted_max = 100
        ts = rig.take_ts()
        rig._last_ts = rig.now_ms + 690_000 << 18  # PD's time, later
        for _ in range(10):
            answer = rig.do(TxnRead(ReadCommits(rig.take_ts(), b"m", b"", after=behind(ts))))
            if isinstance(answer, Commits) and answer.reached > behind(ts):
                return
            rig.run_for(350)
        pytest.fail(f"no progress: {answer}")
    finally:
        for engine in engines:
            engine.close()


@pytest.mark.thorough
def test_expired_raw_rows_free_a_full_disk_after_an_upgrade():
    rig = Movable(5_000)
    rig.do(Write([(PUT_EXPIRING, 0, b"raw", b"v", 3_000)], 4))
    rig.run_for(50)
    rig.run_as_release_0_4()
    assert rig.leader.store.index.missing
    fill_disks(rig, *rig.live())
    for _ in range(20):
        next_period(rig)
    assert not rig.rows(rig.leader.id)


@pytest.mark.thorough
def test_expired_raw_rows_free_a_full_disk():
    rig = Movable(5_000)
    rig.do(Write([(PUT_EXPIRING, 0, b"raw", b"v", 3_000)], 4))
    fill_disks(rig, *rig.live())
    for _ in range(20):
        next_period(rig)
    assert not rig.rows(rig.leader.id)


@pytest.mark.thorough
def test_a_full_store_without_a_leader_does_not_write_its_expired_keys_again_and_again():
    rig = started()
    rig.do(Write([(PUT_EXPIRING, 0, b"%0100d" % number, b"v", 2_000) for number in range(300)], 300))
    fill_disks(rig, *rig.live())
    rig.drop = lambda _: True
    for _ in range(15):
        next_period(rig)
    fill_disks(rig, *rig.live(), left_bytes=64_000)
    assert all(node.store.space.is_full for node in rig.live())
    with counting(rig) as (_, _, written_bytes):
        for _ in range(10):
            next_period(rig)
    assert written_bytes.total() < 30_000


def next_run(rig):
    """What a directory does: it saves the progress, and a new job resumes it."""
    store = rig.leader.store
    job, progress = store.upkeep.garbage, store.upkeep.garbage.progress
    job.__init__(store.engine)
    job.resume(store, progress)


def test_a_directory_collects_what_a_split_in_its_last_pass_has_left(monkeypatch):
    rig = Rig(harness.CONFIG.changed(sweep_interval_ms=10_000))
    next_run(rig)
    collect(rig)
    for _ in range(2):
        fill(rig, 200)
    job = rig.leader.store.upkeep.garbage
    with monkeypatch.context() as patch:
        patch.setattr(garbage.GarbageCollection, "is_blocked", lambda *_: True)  # the pass takes a while
        raise_safe_point(rig, safe_point := rig.take_ts())
        rig.run_for(20)
        rig.split(rig.region, encode_key(b"a"))
    rig.run_until(lambda: job.progress == (safe_point, 0, None))
    next_run(rig)
    for _ in range(3):
        next_period(rig)
        collect(rig)
    assert not rig.rows(rig.leader.id, "txn-history")


def test_a_directory_collects_what_a_refused_deletion_has_left(monkeypatch):
    rig = started()
    next_run(rig)
    collect(rig)
    for _ in range(2):
        fill(rig, 200)
    with monkeypatch.context() as patch:
        patch.setattr(garbage, "WAIT_MS_MAX", 50)
        patch.setattr(garbage, "take_request", lambda *_: None)
        collect(rig)
    next_run(rig)
    collect(rig)
    assert not rig.rows(rig.leader.id, "txn-history")


def test_a_snapshot_that_release_0_4_finishes_is_backfilled(monkeypatch):
    rig, to = Movable(100), Peer(99, 4)
    ts = rig.take_ts()
    put(rig, [b"a"])
    with monkeypatch.context() as patch:
        patch.setattr(SnapshotInstaller, "run_slice", lambda *_: None)  # a large snapshot
        rig.change(1, (ChangeKind.ADD_LEARNER_NODE, to))
        rig.run_until(lambda: len(rig.nodes[4].store.installer))
        rig.run_for(50)
        rig.nodes[4].engine.sync()
        rig.crash(4)
    with monkeypatch.context() as patch:  # 0.4 knows no index, and drops the field whenever it writes the state
        write_state = RaftStorage.set_apply_state

        def drop_field(self, batch):
            self.apply_state.is_indexed = False
            write_state(self, batch)

        patch.setattr(RaftStorage, "set_apply_state", drop_field)
        patch.setattr(ChangeIndex, "add_missing", lambda *_: None)
        for name in ("write_copied", "remove_missing"):
            patch.setattr(ChangeIndex, name, lambda *_: None)
        patch.setattr(ChangeIndex, "backfill", lambda *_: iter(()))
        rig.restart(4)
        rig.run_until(lambda: rig.rows(4, "txn-latest"))
        rig.run_for(500)
        rig.nodes[4].engine.sync()
        rig.crash(4)
    rig.restart(4)
    assert rig.nodes[4].store.peers[1].storage.apply_state.is_indexed
    put(rig, [b"b"])
    rig.await_caught_up(1, to)
    rig.run_for(2_000)
    rig.change(1, (ChangeKind.ADD_NODE, to))
    rig.order(1, TransferLeader((to,)))
    rig.leader = rig.run_until(lambda: rig.leader_of(1) is rig.nodes[4] and rig.nodes[4])
    assert events(rig, ts) == [b"a", b"b"]


def test_a_damaged_follower_is_not_stopped_by_its_backfill(monkeypatch):
    rig = Movable(3_000)
    put(rig, [b"a"])
    rig.run_as_release_0_4()
    node = next(node for node in rig.live() if node is not rig.leader and node.store.index.missing)
    node.store.peers[1].stats.rows_checked(True)
    scan = type(node.engine).scan

    def damaged(self, cf, *args, **options):
        if self is node.engine and cf == "txn-latest" and options.get("limit") == 256:
            raise BadBlock("a block has a wrong checksum")
        return scan(self, cf, *args, **options)

    monkeypatch.setattr(type(node.engine), "scan", damaged)
    for _ in range(4):
        next_period(rig)
    assert node.alive
    assert node.store.index.missing
