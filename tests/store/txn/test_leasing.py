"""What a get says of the read leases on its key (docs/design/tables.md#read-leases)."""

import pytest

from flaredb.model.commands import TxnRead
from flaredb.model.grants import Access, Grant
from flaredb.server.rights.commands import check
from flaredb.txn.answers import GetAnswer
from flaredb.txn.commands import ASKS_LEASE, MAX_TS, WANTS_LEASE, CheckTxnStatus, KvGet
from flaredb.txn.read_leases import LEASE_MS, OFFER_MS, PRIMARY_SUFFIX, lease_request
from flaredb.txn.rows import encode_key
from flaredb.txn.times import physical_ms
from tests.store.txn.rig import KEY, Rig, lock, prewrite, write
from tests.store.txn.test_ranges import merge, restart_all


def told(rig, ts=0, key=KEY, wish=WANTS_LEASE):
    """The lease that a get reports, and whether it offers the next."""
    answer = rig.do(TxnRead(KvGet(key, ts or rig.take_ts(), lease=wish)))
    return (answer.lease_ts, answer.offers_lease) if isinstance(answer, GetAnswer) else (0, False)


def take(rig):
    ts = rig.take_ts()
    assert not rig.do(write(lease_request(KEY, ts))).errors
    return ts


@pytest.fixture
def rig():
    rig = Rig()
    rig.put(KEY)
    rig.run_for(OFFER_MS + 50)
    return rig


def test_one_client_at_a_time_is_offered_the_next_lease(rig):
    assert [told(rig, wish=ASKS_LEASE), told(rig), told(rig)] == [(0, False), (0, True), (0, False)]
    rig.run_for(OFFER_MS)
    assert told(rig) == (0, True)  # the first one has died
    rig.run_for(OFFER_MS)
    assert (take(rig), False) == told(rig)
    rig.run_for(LEASE_MS + 50)
    assert told(rig) == (0, True)


@pytest.mark.parametrize("obstacle", ["full disk", "new value"])
def test_none_is_offered_beside_a(rig, obstacle, monkeypatch):
    if obstacle == "full disk":
        monkeypatch.setattr(type(rig.leader.store.space), "is_full", property(lambda _: True, lambda *_: None))
    else:
        rig.put(KEY)
    assert told(rig) == (0, False)


@pytest.mark.parametrize("value", [b"new", bytes(9_000)], ids=["short", "long"])
def test_it_is_reported_only_with_the_newest_version(rig, value):
    before = rig.take_ts()
    rig.put(KEY, value=value)
    after, ts = rig.take_ts(), take(rig)
    assert [told(rig, each)[0] for each in (before, after, MAX_TS)] == [0, ts, 0]


@pytest.mark.parametrize("change", [lock, prewrite])
def test_there_is_none_beside_a_change(rig, change):
    ts = rig.take_ts()
    rig.ask(change(rig.take_ts(), KEY))
    assert rig.do(write(lease_request(KEY, rig.take_ts()))).errors
    assert not told(rig, ts)[0]


@pytest.mark.parametrize("event", ["force", "leader", "restart", "split", "merge"])
def test_it_keeps_a_change_out_after(rig, event):
    ts, region_id = take(rig), 1
    if event == "force":
        rig.do(write(CheckTxnStatus(KEY + PRIMARY_SUFFIX, ts, 0, MAX_TS, resolving_pessimistic_lock=True)))
    elif event == "leader":
        rig.crash(rig.leader.id)
    elif event == "restart":
        restart_all(rig)
    else:
        region_id = rig.split(rig.region, encode_key(b"row"))[0].id
    if event == "merge":
        rig.run_for(200)
        merge(rig, region_id, region_id := 1)
        rig.run_for(500)
    leader = rig.await_leader(region_id)
    answer = rig.call(leader, leader.store.peers[region_id].region, prewrite(rig.take_ts(), KEY))
    assert answer.errors[0].lock.start_ts == ts


def test_it_promises_nothing_for_a_value_that_expires_or_another_key_in_its_range(rig):
    asked = prewrite(ts := rig.take_ts(), KEY, try_one_pc=True)
    asked.command.mutations[0].expires_ms = physical_ms(ts) + LEASE_MS // 2
    assert rig.do(asked).one_pc_commit_ts
    rig.put(KEY + b"\x00")
    take(rig)
    assert told(rig) == told(rig, key=KEY + b"\x00") == (0, False)


@pytest.mark.parametrize(("may_write", "wish"), [(False, ASKS_LEASE), (True, WANTS_LEASE)])
def test_only_a_client_that_may_write_the_key_is_offered_one(may_write, wish):
    check(get := KvGet(KEY, 1, lease=WANTS_LEASE), Access("ada", Grant({KEY: may_write})))
    assert get.lease == wish
