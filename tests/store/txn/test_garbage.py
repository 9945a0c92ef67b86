"""Old versions go once PD's safe point has passed them, and no read misses one without an error."""

from flaredb.model.keys import CHANGES_PREFIX, EXPIRIES_PREFIX
from flaredb.store.messages import SafePointRaised
from flaredb.store.txn import garbage
from flaredb.txn.answers import Abort
from flaredb.txn.commands import BatchRollback
from flaredb.txn.ranges import next_slice
from flaredb.txn.rows import encode_key

from .rig import KEY, OTHER, Rig, prewrite, write


def raise_safe_point(rig: Rig, safe_point: int) -> None:
    rig.safe_point = safe_point
    rig.leader.inbox.append(SafePointRaised(safe_point))


def test_old_versions_are_removed_on_all_replicas() -> None:
    rig = Rig()
    for number in range(5):
        rig.put(KEY, OTHER, value=b"%d" % number)
    raise_safe_point(rig, rig.take_ts())
    rig.run_until(lambda: not any(rig.rows(store, "txn-history") for store in (1, 2, 3)))
    assert rig.read() == b"4"


def test_a_read_below_the_safe_point_is_refused() -> None:
    rig = Rig()
    old = rig.put(KEY, value=b"old")
    rig.put(KEY, value=b"new")
    assert rig.read(ts=old) == b"old"
    raise_safe_point(rig, rig.take_ts())
    rig.run_until(lambda: not rig.rows(rig.leader.id, "txn-history"))
    assert isinstance(rig.read(ts=old).error, Abort)


def test_a_new_leader_asks_for_the_safe_point_before_it_answers_a_read(monkeypatch) -> None:
    """The entries of a leader of 0.5 do not say how far it has removed old versions."""
    monkeypatch.setattr("flaredb.store.watches.applying.marked_safe_point", lambda _: 0)
    rig = Rig()
    old = rig.put(KEY, value=b"old")
    rig.put(KEY, value=b"new")
    raise_safe_point(rig, rig.take_ts())
    before = rig.leader
    rig.run_until(lambda: not any(rig.rows(store, "txn-history") for store in (1, 2, 3)))
    rig.drop = lambda envelope: before.id in (envelope.from_store, envelope.to_store)
    rig.grants_timestamps = False
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not before and now)
    rig.leader.store.read_times.learn(rig.take_ts(), rig.leader.store.now_ms)
    assert rig.leader.store.read_times.safe_point == 0
    rig.grants_timestamps = True
    assert isinstance(rig.read(ts=old).error, Abort)


def test_a_new_leader_refuses_a_prewrite_whose_rollback_record_was_collected() -> None:
    rig = Rig()
    late = rig.take_ts()
    rig.do(write(BatchRollback([KEY], late)))
    raise_safe_point(rig, rig.take_ts())
    before = rig.leader
    rig.run_until(lambda: not any(rig.rows(store, "txn-history") for store in (1, 2, 3)))
    rig.drop = lambda envelope: before.id in (envelope.from_store, envelope.to_store)
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not before and now)
    assert [type(error) for error in rig.do(prewrite(late, KEY)).errors] == [Abort]


def test_a_new_leader_collects_what_the_old_one_has_left() -> None:
    """An idle cluster gets no further safe point."""
    rig = Rig()
    rig.put(KEY, value=b"old")
    rig.put(KEY, value=b"new")
    before = rig.leader
    for node in rig.live():
        if node is not before:
            node.inbox.append(SafePointRaised(rig.take_ts()))
    rig.drop = lambda envelope: before.id in (envelope.from_store, envelope.to_store)
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not before and now)
    rig.run_until(lambda: not rig.rows(rig.leader.id, "txn-history"), 15_000)


def test_the_history_is_read_once_after_a_restart(monkeypatch) -> None:
    slices = []
    monkeypatch.setattr(garbage, "next_slice", lambda *given: slices.append(given) or next_slice(*given))
    rig = Rig()
    rig.put(KEY, OTHER, value=bytes(1000))
    for node in rig.live():
        rig.crash(node.id, "all")
        rig.restart(node.id)
    rig.leader = rig.await_leader(1)
    raise_safe_point(rig, rig.take_ts())
    rig.run_until(lambda: slices)
    rig.put(KEY, value=bytes(2000))
    raise_safe_point(rig, rig.take_ts())
    rig.run_until(lambda: len(rig.rows(rig.leader.id, "txn-history")) == 2)
    assert rig.read() == bytes(2000)
    assert len(slices) == 1


def test_an_idle_region_is_read_again_if_its_versions_were_too_young() -> None:
    rig = Rig()
    early = rig.take_ts()
    rig.put(KEY, value=b"old")
    rig.put(KEY, value=b"new")
    raise_safe_point(rig, early)
    rig.run_for(500)
    assert rig.rows(rig.leader.id, "txn-history")
    raise_safe_point(rig, rig.take_ts())
    rig.run_until(lambda: not rig.rows(rig.leader.id, "txn-history"))


def test_a_pass_goes_on_where_an_earlier_process_has_left_it() -> None:
    rig = Rig()
    for value in (b"old", b"new"):
        rig.put(KEY, OTHER, value=value)
    safe_point, store = rig.take_ts(), rig.leader.store
    batch = store.engine.batch()
    batch.delete_range("meta", CHANGES_PREFIX, EXPIRIES_PREFIX)
    store.engine.write(batch)
    store.upkeep.garbage.resume(store, garbage.Progress(safe_point, 1, encode_key(OTHER)))
    raise_safe_point(rig, safe_point)
    rig.run_for(2_000)
    assert store.upkeep.garbage.progress == garbage.Progress(safe_point)
    assert len(rig.rows(rig.leader.id, "txn-history")) == 1, "the keys before the cursor are not read again"
