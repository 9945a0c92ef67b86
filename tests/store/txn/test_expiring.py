"""A store lets values expire, and asks PD what has expired for reads that have no timestamp."""

import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.errors import ServerIsBusy
from flaredb.model.releases import STORE_VERSION
from flaredb.txn.answers import GetAnswer, PairsAnswer
from flaredb.txn.commands import MAX_TS, KvBatchGet, KvGet, KvScan
from tests.store.harness import CONFIG

from .rig import KEY, Rig, prewrite
from .test_garbage import raise_safe_point


def put(rig: Rig, ttl_ms: int):
    command = prewrite(rig.take_ts(), KEY, try_one_pc=True)
    command.command.mutations[0].expires_ms = rig.now_ms + ttl_ms
    return rig.do(command)


def test_a_store_tells_its_version_without_waiting_for_pd():
    assert Rig().do(TxnRead(KvGet(KEY, MAX_TS, asks_version=True))) == GetAnswer(cluster_version=STORE_VERSION)


@pytest.mark.parametrize("read", [KvGet(KEY, MAX_TS), KvBatchGet([KEY], MAX_TS), KvScan(b"", b"", 9, MAX_TS)])
def test_a_value_expires_although_all_reads_are_of_the_newest_version(read):
    rig = Rig()
    end_ms = rig.now_ms + 1_000
    put(rig, 1_000)
    nothing = (None, PairsAnswer([]))
    assert rig.do(TxnRead(read)) not in nothing
    rig.run_until(lambda: rig.now_ms >= end_ms)
    assert rig.do(TxnRead(read)) in nothing


def test_only_values_near_their_end_need_pd():
    rig = Rig()
    put(rig, 3_600_000 + rig.leader.store.wall_ms)
    rig.grants_timestamps = False
    assert rig.read(ts=MAX_TS).value == b"v"
    put(rig, 5_000)
    assert isinstance(rig.read(ts=MAX_TS), ServerIsBusy)
    rig.grants_timestamps = True
    assert rig.read(ts=MAX_TS).value == b"v"


def test_what_has_expired_stays_so_under_a_new_leader():
    rig = Rig()
    end_ms = rig.now_ms + 300
    put(rig, 300)
    rig.run_until(lambda: rig.now_ms >= end_ms)
    assert rig.read() is None
    before = rig.leader
    rig.drop = lambda envelope: before.id in (envelope.from_store, envelope.to_store)
    rig.leader = rig.run_until(lambda: (now := rig.leader_of(1)) is not before and now)
    assert rig.read(ts=MAX_TS) is None


@pytest.mark.parametrize("ahead_ms", [0, 3_600_000])
def test_an_idle_store_takes_a_timestamp_so_that_pd_collects_what_has_expired(ahead_ms):
    rig = Rig(CONFIG.changed(sweep_interval_ms=100))
    rig.take_ts = lambda true=rig.take_ts: true() + (ahead_ms << 18)
    end_ts = rig.now_ms + ahead_ms + 500 << 18
    put(rig, ahead_ms + 500)
    while rig.leader.store.read_times.max_ts <= end_ts:  # PD begins a round only if it has given a timestamp
        raise_safe_point(rig, rig.take_ts())
        rig.run_until(lambda: rig.leader.store.read_times.max_ts > rig.safe_point)
    assert rig.rows(rig.leader.id, "txn-latest")
    raise_safe_point(rig, rig.take_ts())
    rig.run_until(lambda: not any(rig.rows(store, cf) for store in (1, 2, 3) for cf in ("txn-latest", "txn-history")))
