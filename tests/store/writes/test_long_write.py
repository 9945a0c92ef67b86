"""A write of very many rows: applied over several steps, seen by others meanwhile, and whole after every crash."""

from itertools import pairwise

import pytest

from flaredb.model.commands import COMPARE_AND_SWAP, DELETE, PUT, CasResult, LongWrite, Operation, Scan, Write
from flaredb.model.errors import KeyNotInRegion
from flaredb.model.ids import StoreId
from flaredb.model.orders import ChangePeers, PeerChange
from flaredb.model.watch import Watch
from flaredb.raft import MessageType
from flaredb.store.replicas.peer import Peer
from flaredb.wire.long_writes import add_part
from tests.store.harness import Cluster, Node, put
from tests.store.move_rig import LEARNER, NEW, R1, cluster

ROWS = [(b"key%04d" % number, b"new") for number in range(60)]


def begin(apply_operations_max: int = 5) -> tuple[Cluster, Node, int]:
    """A cluster whose leader has applied the first rows of a write of 60; the leader, and the request's token."""
    made = cluster(apply_operations_max=apply_operations_max)
    leader = made.await_leader(1)
    made.run_until(peer_of(leader).node.raft.in_lease)
    for key, _ in ROWS[:: len(ROWS) - 1]:
        assert made.put(made.newest(1), key, b"old") is None
    token = made.send(leader, made.newest(1), batch())
    made.run_until(lambda: len(made.rows(leader.id)) > 2)
    return made, leader, token


def batch(value: bytes = b"new") -> LongWrite:
    return long(puts(value))


def puts(value: bytes) -> list[Operation]:
    return [(PUT, 0, key, value) for key, _ in ROWS]


def long(operations: list[Operation]) -> LongWrite:
    """As a server reads them, in parts."""
    write = LongWrite()
    for start in range(0, len(operations), 16):
        add_part(write, Write(operations[start : start + 16], 160))
    return write


def peer_of(node: Node) -> Peer:
    return node.store.peers[R1]


def has_applied_all(made: Cluster) -> bool:
    peers = [peer_of(made.nodes[StoreId(store_id)]) for store_id in (1, 2, 3)]
    last = max(peer.last_index for peer in peers)
    return made.leader_of(1) is not None and all(peer.applied_index == last for peer in peers)


def test_a_step_applies_a_part_and_the_last_one_is_answered() -> None:
    made, leader, token = begin()
    counts = [len(made.rows(leader.id))]
    applied = peer_of(leader).applied_index
    while token not in leader.answers:
        assert peer_of(leader).applied_index == applied, "the entry is not applied before its last row"
        made.round()
        counts.append(len(made.rows(leader.id)))
    assert leader.answers[token] is None
    assert max(after - before for before, after in pairwise(counts)) <= 5
    assert made.rows(leader.id) == ROWS
    made.run_until(lambda: all(made.rows(store_id) == ROWS for store_id in (1, 2, 3)))


def test_a_step_applies_no_more_entries_than_fit() -> None:
    made = cluster(apply_operations_max=2, batch_entry_size_bytes=1)
    leader = made.await_leader(1)
    tokens = [made.send(leader, made.newest(1), put(key, value)) for key, value in ROWS]
    most = before = 0
    while not leader.answers.keys() >= {*tokens}:
        made.round()
        now = len(made.rows(leader.id))
        most, before = max(most, now - before), now
    assert 1 <= most <= 2
    assert made.rows(leader.id) == ROWS


@pytest.mark.parametrize("replica_read", [False, True])
def test_no_read_sees_a_part_of_it(replica_read: bool) -> None:
    made, leader, token = begin()
    where = next(node for node in made.live() if (node is leader) is not replica_read)
    while token not in leader.answers:
        rows = made.call(where, made.newest(1), Scan(0, b"", b"", 100), replica_read=replica_read)
        assert rows == ROWS


def test_reads_have_their_turn_between_two() -> None:
    made, leader, _ = begin()
    tokens = [made.send(leader, made.newest(1), batch()) for _ in range(5)]
    made.get(made.newest(1), b"key")
    assert tokens[-1] not in leader.answers


def test_later_writes_of_the_region_wait_for_it() -> None:
    made, leader, token = begin()
    key = ROWS[-1][0]
    swap = Write([(COMPARE_AND_SWAP, 0, key, b"new", b"newer")], 20)
    assert made.call(leader, made.newest(1), swap) == CasResult(True, b"new")
    assert token in leader.answers
    made.run_until(lambda: all(made.rows(store_id)[-1] == (key, b"newer") for store_id in (1, 2, 3)))


@pytest.mark.thorough
@pytest.mark.parametrize("rounds", range(0, 14, 2))
@pytest.mark.parametrize("keep", ["synced", "prefix"])
def test_a_crash_in_the_middle_loses_and_repeats_nothing(rounds: int, keep: str) -> None:
    made, leader, _ = begin()
    deletion: list[Operation] = [(DELETE, 0, key) for key, _ in ROWS[::2]]
    made.send(leader, made.newest(1), long(deletion))
    for _ in range(rounds):
        made.round()
    made.crash(leader.id, keep)
    made.await_leader(1)
    made.restart(leader.id)
    made.run_until(lambda: has_applied_all(made))
    assert made.rows(1) in (ROWS, ROWS[1::2])
    assert made.rows(1) == made.rows(2) == made.rows(3)


def test_a_snapshot_taken_in_the_middle_leads_to_the_same_rows() -> None:
    made, leader, _ = begin(apply_operations_max=1)
    made.order(1, ChangePeers((PeerChange(LEARNER, NEW),)))
    made.await_caught_up(1, NEW)
    assert made.rows(4) == made.rows(leader.id) == ROWS


@pytest.mark.thorough
@pytest.mark.parametrize("applied", [1, 20, 40])
def test_a_follower_that_gets_such_a_snapshot_reads_no_part(applied: int) -> None:
    """The read was to run before the write; the snapshot comes with half of it."""
    made = cluster(
        stores=3,
        apply_operations_max=1,
        raft_log_gc_count_limit=5,
        raft_log_gc_threshold=5,
        hibernate_regions=False,
    )
    leader = made.await_leader(1)
    made.call(leader, made.newest(1), batch(b"old"))
    follower = next(node for node in made.live() if node is not leader)
    lost = {MessageType.MsgAppend, MessageType.MsgSnapshot}
    made.drop = lambda envelope: envelope.to_store == follower.id and envelope.message.msg_type in lost
    for number in range(30):
        made.put(made.newest(1), b"a", b"%d" % number)
    made.run_for(1000)
    asked = made.send(follower, made.newest(1), Scan(0, b"key", b"", 100), replica_read=True)
    for _ in range(4):
        made.round()
    made.send(leader, made.newest(1), batch())
    made.run_until(lambda: sum(value == b"new" for _, value in made.rows(leader.id)) >= applied)
    made.drop = lambda envelope: False
    made.run_until(lambda: asked in follower.answers)
    assert made.snapshots_sent
    assert follower.answers[asked] == ROWS


def test_a_swap_in_the_middle_is_applied_with_all_that_follows() -> None:
    """A crash may repeat puts and deletes, but not a swap."""
    made, leader, _ = begin()
    swap = (COMPARE_AND_SWAP, 0, ROWS[0][0], b"new", b"newer")
    operations: list[Operation] = [*puts(b"new")[:17], swap, *puts(b"last")[17:]]
    token = made.send(leader, made.newest(1), Write(operations, 600))
    made.run_until(lambda: any(value == b"newer" for _, value in made.rows(leader.id)))
    expected = [(key, b"last" if at >= 17 else b"new") for at, (key, _) in enumerate(ROWS)]
    expected[0] = (ROWS[0][0], b"newer")
    assert made.rows(leader.id) == expected
    assert leader.answers[token] is None
    made.run_until(lambda: has_applied_all(made))
    assert made.rows(1) == made.rows(2) == made.rows(3) == expected


def test_writes_that_share_a_long_entry_get_their_own_answers() -> None:
    made, leader, _ = begin()
    key = ROWS[0][0]
    writes = [
        Write(puts(b"a"), 600),
        Write([(COMPARE_AND_SWAP, 0, key, b"a", b"b")], 20),
        Write(puts(b"c"), 600),
        Write([(COMPARE_AND_SWAP, 0, key, b"a", b"d")], 20),
    ]
    tokens = [made.send(leader, made.newest(1), write) for write in writes]
    made.run_until(lambda: tokens[-1] in leader.answers)
    assert [leader.answers[token] for token in tokens] == [None, CasResult(True, b"a"), None, CasResult(False, b"c")]


def test_it_has_an_entry_for_itself() -> None:
    made, leader, _ = begin()
    key = ROWS[0][0]
    writes = [
        put(key, b"before"),
        batch(b"a"),
        Write([(COMPARE_AND_SWAP, 0, key, b"a", b"b")], 20),
        batch(b"c"),
        put(key, b"d"),
    ]
    tokens = [made.send(leader, made.newest(1), write) for write in writes]
    made.run_until(lambda: tokens[-1] in leader.answers)
    assert [leader.answers[token] for token in tokens] == [None, None, CasResult(True, b"a"), None, None]
    assert made.rows(leader.id) == [(key, b"d"), *((key, b"c") for key, _ in ROWS[1:])]


def test_a_key_outside_the_region_refuses_all_of_it() -> None:
    made, leader, token = begin()
    made.run_until(lambda: token in leader.answers)
    pieces = made.split(made.newest(1), b"key0030")
    for piece in pieces:
        refused = made.call(made.await_leader(piece.id), piece, batch(b"never"))
        assert isinstance(refused, KeyNotInRegion)
    assert made.rows(leader.id) == ROWS


def test_a_watch_sees_all_of_it() -> None:
    made = cluster(apply_operations_max=5)
    leader = made.await_leader(1)
    begun = made.call(leader, made.newest(1), Watch(b"", b"", None, with_old=False, wait_ms=400))
    assert made.call(leader, made.newest(1), batch()) is None
    changes = made.call(leader, made.newest(1), Watch(b"", b"", begun.next, with_old=False, wait_ms=400))
    assert [item[2:4] for _, _, items in changes.entries for item in items] == ROWS
