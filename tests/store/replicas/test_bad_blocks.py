"""A bad block fails what needs it, and nothing else."""

import pytest

from flaredb.engine.base import BadBlock
from flaredb.engine.memory import MemoryEngine
from flaredb.model.commands import COMPARE_AND_SWAP, Write
from flaredb.model.errors import DataDamaged
from flaredb.store.health.damage import stall_replicas, stalled_replicas
from flaredb.store.messages import DAMAGE_FOUND, ReadFailed
from tests.store.harness import Cluster, region
from tests.store.move_rig import R1, cluster, fill

BAD, GOOD, VALUE = b"key0001", b"key0002", b"x" * 10
SWAP = Write([(COMPARE_AND_SWAP, 0, BAD, VALUE, b"new")], 20)


@pytest.fixture
def damaged(monkeypatch):
    """The engines that cannot read the key BAD."""
    engines, get, scan = [], MemoryEngine.get, MemoryEngine.scan

    def checked(engine, key):
        if key == BAD and engine in engines:
            raise BadBlock("000007.sst: block checksum mismatch")
        return key

    monkeypatch.setattr(MemoryEngine, "get", lambda self, cf, key: get(self, cf, checked(self, key)))
    monkeypatch.setattr(
        MemoryEngine, "scan", lambda self, *at, **how: ((checked(self, k), v) for k, v in scan(self, *at, **how))
    )
    return engines


def test_the_only_replica_refuses_what_needs_the_block_and_serves_the_rest(damaged):
    made = Cluster([only := region(1, stores=(1,))], stores=1)
    node = made.await_leader(1)
    fill(made, 3)
    damaged.append(node.engine)
    for refusal in (made.get(only, BAD), made.scan(only), made.call(node, only, SWAP)):
        assert isinstance(refusal, DataDamaged)
        assert "000007.sst" in str(refusal)
    assert made.put(only, BAD, bytes(100_000)) is None  # so large that its old size is looked up
    made.run_for(3_000)
    assert made.get(only, GOOD) == VALUE
    assert [note.event for note in node.notes].count(DAMAGE_FOUND) == 1


@pytest.mark.parametrize("sound", [1, 2, 3])
def test_a_read_reaches_the_one_sound_replica(damaged, sound):
    made = cluster(3)
    fill(made, 3)
    damaged += [node.engine for node in made.live() if node.id != sound]
    for _ in range(2):
        result = made.get(made.newest(1), BAD)
        assert result == VALUE or result.retryable
        made.run_for(1_000)
    assert made.get(made.newest(1), BAD) == VALUE


def test_a_leader_that_cannot_copy_its_rows_hands_over():
    made = cluster(3)
    leader = made.await_leader(1)
    made.step_node(leader, [ReadFailed(BadBlock("a bad block"), R1)])
    made.run_until(lambda: made.leader_of(1) not in (None, leader))


@pytest.mark.thorough
def test_a_row_that_no_replica_can_read_does_not_stall_its_region(damaged):
    made = cluster(3)
    fill(made, 3)
    damaged += [node.engine for node in made.live()]
    until_ms, written = made.now_ms + 20 * made.live()[0].store.speed.election_ms, []
    while made.now_ms < until_ms:
        assert made.get(made.newest(1), BAD).retryable
        written.append(made.put(made.newest(1), GOOD, b"new") is None)
    assert sum(written) > len(written) / 2


def test_followers_that_cannot_apply_a_swap_vote_until_a_snapshot_comes(damaged):
    made = cluster(3)
    fill(made, 3)
    made.run_for(200)
    leader = made.await_leader(1)
    damaged += [node.engine for node in made.live() if node is not leader]
    made.send(leader, made.newest(1), SWAP)
    stalled = {}
    for _ in range(2):
        with pytest.raises(AssertionError, match="checksum"):
            made.run_for(1_000)
        failed = next(node for node in made.live() if stalled_replicas(node.store))
        stalled[failed.id] = stalled_replicas(failed.store)
        made.crash(failed.id)
    made.run_for(5_000)
    for store_id, region_ids in stalled.items():
        node = made.restart(store_id)
        damaged.append(node.engine)
        stall_replicas(node.store, region_ids)
    made.run_until(lambda: all(node.store.sound_region_ids() for node in made.live()))
    damaged.clear()
    assert all((BAD, b"new") in made.rows(store_id) for store_id in made.nodes)
