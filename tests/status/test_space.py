"""The verdict warns of disks that fill, and a full one makes the cluster degraded."""

import pytest

from flaredb.status.facts import PdMemberFacts
from flaredb.status.verdict import Level, advice, judge, store_state
from tests.status.cluster_facts import cluster, store


@pytest.mark.parametrize(
    ("space", "said"),
    [
        ("low", "so it gets no more replicas: make room there, or add a store."),
        ("moving", "so PD moves replicas to other stores: check whether something else fills it."),
        ("blocked", "and PD cannot move its replicas elsewhere: make room there, delete data, or add a store."),
    ],
)
def test_a_disk_that_fills_is_named_with_the_next_step(space, said):
    verdict = judge(cluster((store(1), store(2), store(3, capacity_bytes=100, available_bytes=14, space=space))))
    assert (verdict.level, verdict.notes) == (Level.HEALTHY, (f"The disk of store 3 has 14 % left, {said}",))


def test_one_full_store_is_no_spare():
    facts = cluster((store(1), store(2), store(3, is_full=True)))
    verdict = judge(facts)
    assert (verdict.sentence, verdict.survives) == ("Degraded: the disk of store 3 is full.", 0)
    assert store_state(facts.stores[2], verdict) == "disk full"
    assert advice(facts, verdict).startswith("make room there")


def test_a_full_majority_refuses_new_data():
    verdict = judge(cluster((store(1), store(2, is_full=True), store(3, is_full=True))))
    assert verdict.level is Level.DEGRADED
    assert "are full, so new data is refused in 2 regions" in verdict.sentence


def test_a_member_of_pd_with_a_full_disk_is_named():
    members = (PdMemberFacts("one"), PdMemberFacts("two", is_full=True), PdMemberFacts("three"))
    (note,) = judge(cluster(pd_members=members)).notes
    assert note.startswith("The disk of PD's member two is full or nearly so: make room there")
