"""Rows that expire: what reads show, what every replica decides, and when the rows leave the disk."""

from collections.abc import Callable
from typing import Any

import pytest

from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    DELETE,
    DELETE_RANGE,
    EXPIRY,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    BatchGet,
    BatchScan,
    CasResult,
    Checksum,
    GetTtl,
    KeyTtl,
    Operation,
    Scan,
    Write,
)
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.orders import ChangeKind
from flaredb.model.region import Peer
from flaredb.store.config import StoreConfig
from flaredb.store.expiry.rows import decode_expiry, encode_expiry
from flaredb.store.expiry.sweeps import SLICE_ROWS
from flaredb.store.messages import RequestsReceived
from tests.store.harness import CONFIG, TICK_MS, Cluster, decoded, region

WHOLE = region(1)
TTL_MS = 3_000
SWEEP_MS = StoreConfig().sweep_interval_ms


class Rig(Cluster):
    """One region on three stores, with shorter names for what the tests do."""

    def __init__(self) -> None:
        super().__init__([WHOLE], stores=4)
        self.await_leader(1)

    def write(self, *operations: Operation) -> object:
        return self.call(self.await_leader(1), WHOLE, Write(list(operations), 10 * len(operations)))

    def run_for(self, duration_ms: int) -> None:
        for _ in range(-(-duration_ms // TICK_MS)):
            self.round(TICK_MS)

    def await_slowly(self, condition: Callable[[], bool]) -> None:
        """Like run_until, for what takes a sweep or two."""
        deadline_ms = self.now_ms + 3 * SWEEP_MS
        while not condition():
            assert self.now_ms < deadline_ms, "the condition did not come true in time"
            self.round(TICK_MS)

    def replica(self, store: int) -> Any:
        return self.nodes[StoreId(store)].store.peers[RegionId(1)]

    def ask(self, command: object) -> object:
        return self.call(self.await_leader(1), WHOLE, command)

    def keys(self, limit: int = 100, **options: bool) -> list[bytes]:
        return [key for key, _ in self.scan(WHOLE, limit=limit, **options)]


@pytest.fixture
def rig() -> Rig:
    return Rig()


def expiring(key: bytes, ttl_ms: int = TTL_MS) -> Operation:
    return (PUT_EXPIRING, 0, key, b"v", ttl_ms)


def stays(key: bytes) -> Operation:
    return (PUT, 0, key, b"v")


def test_an_expired_row_leaves_every_kind_of_read(rig: Rig) -> None:
    rig.write(expiring(b"a"), stays(b"b"), expiring(b"c"), expiring(b"d", 0))
    assert rig.keys() == [b"a", b"b", b"c", b"d"]
    assert rig.ask(GetTtl(b"b")) == rig.ask(GetTtl(b"d")) == KeyTtl(True)
    assert 0 < rig.ask(GetTtl(b"a")).left_ms <= TTL_MS
    whole = rig.ask(Checksum([(b"", b"")]))
    rig.run_for(TTL_MS)
    assert [rig.get(WHOLE, key) for key in (b"a", b"b", b"c", b"d")] == [None, b"v", None, b"v"]
    assert rig.ask(GetTtl(b"a")) == rig.ask(GetTtl(b"never")) == KeyTtl(False)
    assert rig.ask(BatchGet(0, [b"a", b"b", b"c"])) == [(b"b", b"v")]
    assert rig.keys() == rig.keys(reverse=True)[::-1] == [b"b", b"d"]
    assert rig.keys(limit=1) == [b"b"], "a scan reads on until it has its rows"
    assert rig.keys(limit=1, reverse=True) == [b"d"]
    assert rig.ask(BatchScan([Scan(0, b"a", b"c", 1), Scan(0, b"c", b"", 9)])) == [(b"b", b"v"), (b"d", b"v")]
    assert (whole.total_kvs, rig.ask(Checksum([(b"", b"")])).total_kvs) == (4, 2)


def test_a_scan_passes_many_expired_rows(rig: Rig) -> None:
    for first in range(0, 2_000, 100):
        rig.write(*(expiring(b"%04d" % number) for number in range(first, first + 100)))
    rig.write(stays(b"0500"), stays(b"1999"), stays(b"2"))
    rig.run_for(TTL_MS)
    assert rig.keys() == rig.keys(reverse=True)[::-1] == [b"0500", b"1999", b"2"]
    assert rig.keys(limit=2) == [b"0500", b"1999"]


def test_later_writes_decide_whether_a_row_expires(rig: Rig) -> None:
    rig.write(*(expiring(key) for key in (b"put", b"longer", b"swapped", b"deleted", b"range1", b"range2")))
    rig.write(stays(b"put"), expiring(b"longer", 9 * TTL_MS), (DELETE, 0, b"deleted"), (DELETE_RANGE, 0, b"r", b"s"))
    rig.write((COMPARE_AND_SWAP, 0, b"swapped", b"v", b"w"))
    rig.write(stays(b"deleted"), stays(b"range1"))
    rig.run_for(TTL_MS)
    assert rig.keys() == [b"deleted", b"longer", b"put", b"range1", b"swapped"]
    assert rig.ask(GetTtl(b"deleted")) == rig.ask(GetTtl(b"range1")) == KeyTtl(True)


def test_a_restored_row_expires(rig: Rig) -> None:
    rig.write(stays(b"a"))
    rig.write((PUT, EXPIRY, b"a", encode_expiry(rig.now_ms + TTL_MS)))
    assert 0 < rig.ask(GetTtl(b"a")).left_ms <= TTL_MS
    rig.run_for(TTL_MS)
    assert rig.keys() == []


def test_a_swap_takes_an_expired_row_for_absent(rig: Rig) -> None:
    rig.write(expiring(b"k"))
    claim = (SWAP_EXPIRING, 0, b"k", None, b"mine", TTL_MS)
    assert rig.write(claim) == CasResult(False, b"v")
    rig.run_for(TTL_MS)
    assert rig.write(claim) == CasResult(True, None)
    assert rig.write(claim) == CasResult(False, b"mine")
    assert rig.get(WHOLE, b"k") == b"mine"


def test_all_replicas_decide_by_the_middle_clock() -> None:
    class Skewed(Rig):
        """Stores whose clocks are a minute apart."""

        def step_node(self, node, inputs):
            effects = node.store.step(self.now_ms, decoded(inputs), self.now_ms + 60_000 * node.id)
            for effect in effects:
                self._perform(node, effect)
            return effects

    rig = Skewed()
    rig.write(expiring(b"a"), expiring(b"b"))
    rig.run_for(TTL_MS)
    assert rig.write((SWAP_EXPIRING, 0, b"a", None, b"again", 2 * TTL_MS)) == CasResult(True, None)
    rig.run_for(500)
    assert rig.rows(1) == rig.rows(2) == rig.rows(3)
    assert rig.rows(1, "expiry") == rig.rows(2, "expiry") == rig.rows(3, "expiry")
    expiry_ms = decode_expiry(dict(rig.rows(1, "expiry"))[b"a"])
    assert 0 <= expiry_ms - rig.now_ms - 60_000 * 2 <= 2 * TTL_MS


@pytest.mark.thorough
def test_expired_rows_leave_the_disk_of_every_replica(rig: Rig) -> None:
    rig.write(*(expiring(b"%03d" % number) for number in range(SLICE_ROWS + 50)), expiring(b"z", 30_000), stays(b"zz"))
    rig.run_for(TTL_MS)
    rig.write(stays(b"007"))
    left = [(b"007", b"v"), (b"z", b"v"), (b"zz", b"v")]
    rig.await_slowly(lambda: all(rig.rows(store) == left for store in (1, 2, 3)))
    assert [[key for key, _ in rig.rows(store, "expiry")] for store in (1, 2, 3)] == [[b"z"]] * 3
    rig.run_for(2 * SWEEP_MS)
    rig.await_slowly(lambda: not any(rig.replica(store).stats.has_expiring for store in (1, 2, 3)))
    assert [rig.rows(store) for store in (1, 2, 3)] == [[left[0], left[2]]] * 3
    assert all(rig.replica(store).stats.size_bytes < 1_000 for store in (1, 2, 3)), "sizes follow"


@pytest.mark.thorough
def test_snapshots_splits_and_restarts_keep_the_expiry(rig: Rig) -> None:
    rig.write(expiring(b"a", 30_000), expiring(b"m", 30_000), stays(b"z"))
    left, _right = rig.split(WHOLE, b"m")
    newcomer = Peer(PeerId(14), StoreId(4))
    rig.change(1, (ChangeKind.ADD_LEARNER_NODE, newcomer))
    rig.await_caught_up(1, newcomer)
    assert [key for key, _ in rig.rows(4, "expiry")] == [b"m"]
    assert rig.replica(4).stats.has_expiring
    rig.run_for(500)
    for store in (1, 2, 3):
        rig.crash(store)
    for store in (1, 2, 3):
        rig.restart(store)
    assert rig.call(rig.await_leader(left.id), left, GetTtl(b"a")).left_ms > 0
    rig.run_for(30_000)
    assert rig.scan(left) == []


def test_a_swap_sees_the_expiry_of_a_row_that_is_not_applied_yet(rig: Rig) -> None:
    """The first row that expires is in the log, and the region does not know yet that it has one."""
    leader = rig.await_leader(1)
    followers = [store for store in (1, 2, 3) if store != leader.id]
    for store in followers:
        rig.crash(store)
    rig.send(leader, WHOLE, Write([expiring(b"k", 100)], 2))
    rig.run_for(150)
    claim = rig.send(leader, WHOLE, Write([(COMPARE_AND_SWAP, 0, b"k", None, b"mine")], 5))
    rig.run_for(TICK_MS)
    for store in followers:
        rig.restart(store)
    rig.run_until(lambda: claim in leader.answers)
    assert leader.answers[claim] == CasResult(True, None)


@pytest.mark.thorough
def test_deletions_overtake_writes_that_bring_more_rows_in_a_step_than_a_slice_has() -> None:
    cluster = Cluster([WHOLE], stores=3, config=CONFIG.changed(sweep_interval_ms=100))
    leader, count = cluster.await_leader(1), 2 * SLICE_ROWS

    def rows(prefix: bytes, ttl_ms: int) -> Write:
        return Write([(PUT_EXPIRING, 0, b"%b%03d" % (prefix, at), b"", ttl_ms) for at in range(count)], 8 * count)

    due_ms = cluster.now_ms + 1_000
    for number in range(12):
        cluster.call(leader, WHOLE, rows(b"old%02d" % number, due_ms - cluster.now_ms))
    cluster.run_until(lambda: len(list(leader.engine.scan("default", b"", None))) < 12 * count)
    began_ms = leader.store.wall_ms
    for number in range(14):  # slices of a fixed size would need 24 steps
        leader.inbox.append(RequestsReceived([cluster.request(leader, WHOLE, rows(b"young%02d" % number, 10**6))]))
        cluster.round()
    assert not leader.store.index.due_expiries(began_ms, 1)
