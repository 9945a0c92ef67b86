"""The read leases that a leader takes for prewrites (ADR 93)."""

import msgspec
import pytest

from flaredb.model.errors import InvalidRequest
from flaredb.model.features import STORE_VERSION
from flaredb.model.grants import Access, Grant
from flaredb.server.rights.commands import check
from flaredb.store.txn.lease_demand import PREWRITES_MIN
from flaredb.txn.commands import MAX_TS, CheckTxnStatus
from flaredb.txn.read_leases import LEASE_MS, PRIMARY_SUFFIX, STABLE_KEYS_MAX
from flaredb.txn.rows import encode_key
from flaredb.txn.terms import ValueCondition
from flaredb.txn.times import physical_ms
from flaredb.wire.txn_requests import _read_stable
from tests.store.harness import SIGNING_KEY
from tests.store.txn.rig import KEY, Rig, lock, prewrite, write
from tests.store.txn.test_ranges import merge, restart_all, spans_of_replicas


def row(rig, value=b"v"):
    """A prewrite that depends on KEY. PD leaves out one timestamp after its own."""
    ts, store = rig.take_ts(), rig.leader.store
    store.read_times.learn(ts, store.now_ms, SIGNING_KEY, spare=rig.take_ts() - ts)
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


def test_they_do_not_pile_up_in_a_store_that_serves_no_reads(rig):
    for _ in range(25):
        rig.run_for(200)
        asked = prewrite(ts := rig.take_ts(), b"row%d" % ts, stable=(ValueCondition(KEY, b"v"),))
        rig.take_ts()  # the spare one, which the store learns from the signature
        assert all(rig.do(asked).leases)
        assert len(rig.leader.store.peers[1].spans.locks()) <= 2


def test_a_value_that_is_about_to_expire_does_not_count_as_absent(rig):
    asked = prewrite(ts := rig.take_ts(), KEY, try_one_pc=True)
    asked.command.mutations[0].expires_ms = physical_ms(ts) + LEASE_MS // 2
    assert rig.do(asked).one_pc_commit_ts
    assert [rig.do(row(rig, value)).leases for value in (None, b"v")] == [[0], [0]]


def test_it_promises_nothing_for_other_keys_in_its_range(rig):
    """The prewrite has latched only KEY, so the change of its neighbour may be later in the log."""
    assert rig.do(row(rig)).new_lease_ts
    asked = row(rig)
    asked.command.stable = (ValueCondition(KEY + b"\x00", None),)
    assert rig.do(asked).leases == [0]


@pytest.mark.parametrize("stable", ["text", [[b"", None]], [[bytes(999), None]], [[KEY, None]] * (STABLE_KEYS_MAX + 1)])
def test_invalid_keys_are_refused(stable):
    with pytest.raises(InvalidRequest):
        _read_stable(msgspec.msgpack.encode(stable))


@pytest.mark.parametrize("rights", [{}, {KEY: False}, {KEY: True}])
def test_only_a_client_that_may_write_the_key_gets_one(rights):
    command = prewrite(1, b"row", stable=(ValueCondition(KEY, b"v"),)).command
    check(command, Access("ada", Grant({b"row": True, **rights})))
    assert bool(command.stable) == rights.get(KEY, False)
