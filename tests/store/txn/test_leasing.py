"""The read leases that a leader takes for prewrites (ADR 93)."""

import msgspec
import pytest

from flaredb.model.errors import InvalidRequest
from flaredb.model.features import STORE_VERSION
from flaredb.model.grants import Access, Grant
from flaredb.server.rights.commands import check
from flaredb.store.txn.lease_demand import PREWRITES_MIN
from flaredb.txn.commands import MAX_TS, CheckTxnStatus
from flaredb.txn.read_leases import PRIMARY_SUFFIX, STABLE_KEYS_MAX
from flaredb.txn.rows import encode_key
from flaredb.txn.terms import ValueCondition
from flaredb.wire.txn_requests import _read_stable
from tests.store.txn.rig import KEY, Rig, lock, prewrite, write
from tests.store.txn.test_ranges import merge, restart_all, spans_of_replicas


def row(rig, value=b"v"):
    """A prewrite that depends on KEY. PD leaves out one timestamp after its own."""
    ts, store = rig.take_ts(), rig.leader.store
    store.read_times.learn(ts, store.now_ms, spare=rig.take_ts() - ts)
    return prewrite(ts, b"row%d" % ts, stable=(ValueCondition(KEY, value),))


@pytest.fixture
def rig():
    """Its next row would get a lease."""
    rig = Rig()
    rig.leader.store.features.learn(STORE_VERSION)
    rig.put(KEY)
    for _ in range(PREWRITES_MIN - 1):
        assert rig.do(row(rig)).leases == [0]
    return rig


def test_prewrites_share_a_lease_that_belongs_to_no_transaction(rig):
    first = rig.do(asked := row(rig))
    assert first.new_lease_ts > asked.command.start_ts
    second = rig.do(row(rig))
    assert (second.leases, second.new_lease_ts) == ([first.new_lease_ts], 0)
    assert rig.do(row(rig, b"older")).leases == [0]


def test_every_replica_finds_it_in_a_shared_entry(rig):
    rig.ask(prewrite(rig.take_ts(), b"a"))
    assert rig.do(row(rig)).new_lease_ts
    rig.run_for(300)
    assert all(spans_of_replicas(rig))


@pytest.mark.parametrize("change", [lock, prewrite, lambda *it: prewrite(*it, value=b"new", try_one_pc=True)])
@pytest.mark.parametrize("is_applied", [False, True])
def test_there_is_none_beside_a_change(rig, change, is_applied):
    (rig.do if is_applied else rig.ask)(change(rig.take_ts(), KEY))
    assert rig.do(row(rig)).leases == [0]


def test_a_change_cannot_pass_one_that_is_still_in_the_log(rig):
    ts, rig.drop = rig.take_ts(), lambda _envelope: True
    leased = rig.ask(row(rig))
    rig.round()
    changed = rig.ask(prewrite(ts, KEY, try_one_pc=True))
    rig.round()
    rig.drop = lambda _envelope: False
    assert [error.lock.start_ts for error in rig.answered(changed).errors] == rig.answered(leased).leases


@pytest.mark.parametrize("event", ["force", "leader", "restart", "split", "merge"])
def test_it_keeps_a_change_out_after(rig, event):
    (ts,), region_id = rig.do(row(rig)).leases, 1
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


def test_there_is_none_for_a_key_that_a_split_has_taken_away(rig):
    rig.split(rig.region, encode_key(b"row"))
    assert [rig.do(row(rig)).leases for _ in range(PREWRITES_MIN)] == [[0]] * PREWRITES_MIN


@pytest.mark.parametrize("stable", ["text", [[b"", None]], [[bytes(999), None]], [[KEY, None]] * (STABLE_KEYS_MAX + 1)])
def test_invalid_keys_are_refused(stable):
    with pytest.raises(InvalidRequest):
        _read_stable(msgspec.msgpack.encode(stable))


@pytest.mark.parametrize("rights", [{}, {KEY: False}, {KEY: True}])
def test_only_a_client_that_may_write_the_key_gets_one(rights):
    command = prewrite(1, b"row", stable=(ValueCondition(KEY, b"v"),)).command
    check(command, Access("ada", Grant({b"row": True, **rights})))
    assert bool(command.stable) == rights.get(KEY, False)
