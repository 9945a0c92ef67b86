"""Cycles of transactions that wait for each other."""

from random import Random

from flaredb.store.txn.wait_graph import EDGE_MS, WaitGraph
from flaredb.wire.peers.messages import Wait


def wait(txn: int, holder: int) -> Wait:
    return Wait(txn, holder, b"key of %d" % holder)


def test_the_wait_that_closes_a_cycle_is_told_with_all_of_it() -> None:
    graph = WaitGraph()
    for txn, holder in ((10, 11), (12, 10), (11, 13), (10, 20)):
        assert not graph.add(wait(txn, holder), 0)
    assert graph.add(wait(13, 12), 0) == [wait(12, 10), wait(10, 11), wait(11, 13), wait(13, 12)]
    assert not graph.add(wait(13, 20), 0), "the wait that was refused is not remembered"


def test_waits_that_ended_or_are_old_count_no_more() -> None:
    graph = WaitGraph()
    graph.add(wait(1, 2), 0)
    graph.remove(wait(1, 2))
    assert not graph.add(wait(2, 1), 0)
    assert not graph.add(wait(1, 2), EDGE_MS)
    graph.add(wait(2, 3), 2 * EDGE_MS)
    assert len(graph) == 1


def test_no_cycle_is_ever_remembered() -> None:
    """Against a naive search, with waits that begin and end at random."""
    for seed in range(30):
        rng, graph = Random(seed), WaitGraph()
        edges: set[tuple[int, int]] = set()
        for _ in range(200):
            txn, holder = rng.sample(range(8), 2)
            if rng.random() < 0.3:
                graph.remove(wait(txn, holder))
                edges.discard((txn, holder))
                continue
            reached = {holder}
            for _ in range(8):
                reached |= {to for start, to in edges if start in reached}
            cycle = graph.add(wait(txn, holder), 0)
            assert bool(cycle) == (txn in reached)
            if not cycle:
                edges.add((txn, holder))
