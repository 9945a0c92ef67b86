"""A cluster in which something runs but gets nowhere is not healthy, and the verdict names the next step."""

from dataclasses import replace

import pytest

from flaredb.status.facts import PdMemberFacts, Reach
from flaredb.status.verdict import Level, advice, judge, store_state
from tests.status.cluster_facts import MOVE, cluster, store


def stuck(store_id, *region_ids):
    return store(store_id, stuck_regions=frozenset(region_ids))


def misses(store_id, *others, **more):
    return store(store_id, unheard_stores=frozenset(others), **more)


SLOW = cluster((store(1), store(2), store(3, is_slow=True)))
MEMBERS = (PdMemberFacts("a"), PdMemberFacts("b"), PdMemberFacts("c", is_well=False, is_slow=True))


@pytest.mark.parametrize(
    ("facts", "sentence", "step"),
    [
        (SLOW, "Degraded: the disk of store 3 is slow or hangs;", "ctl store delete 3"),
        (cluster((store(1), store(2), store(3, repeated_exits=6))), "Degraded: store 3 keeps exiting (6", "its log"),
        (
            cluster((store(1), store(2), store(3, is_slow=True, has_slow_links=True))),
            "Degraded: the links from store 3",
            "MTU",
        ),
        (cluster(pd_members=MEMBERS), "Degraded: the disk of PD's member c is slow or hangs;", "check the disk"),
        (
            cluster((stuck(1, 1), store(2), store(3))),
            "Unavailable for 1 of 2 regions: region 1 cannot commit on store 1",
            "the disks",
        ),
        (cluster((store(1), stuck(2, 1), stuck(3, 1))), "Unavailable for 1 of 2 regions: region 1", "connections"),
        (
            cluster((store(1), store(2), stuck(3, 1, 2))),
            "Degraded: store 3 cannot reach the leader of 2",
            "peer addresses",
        ),
        (cluster((store(1), store(2), stuck(3, 9))), "Degraded: store 3 has a stranded", "delete 3"),
        (cluster((store(1), store(2), store(3), stuck(4, 1))), "Degraded: store 4 has a stranded", "delete 4"),
        (cluster((store(1), store(2), stuck(3, 9))), "Degraded: store 3 has a stranded", "peer addresses"),
        (cluster(moves=(replace(MOVE, stalled_s=70),)), "Degraded: the move of region 1 makes no", "operator remove 1"),
        (cluster((stuck(1, 1), store(2, "Down"), store(3, "Down"))), "Unavailable for 2", "remove-failed-stores 2"),
    ],
)
def test_it_is_named_with_the_next_step(facts, sentence, step):
    verdict = judge(facts)
    assert verdict.sentence.startswith(sentence)
    assert sentence.upper().startswith(verdict.level.name)
    assert step in advice(facts, verdict)
    assert any(step in note for note in verdict.notes)


def test_a_slow_disk_is_no_spare():
    verdict = judge(replace(SLOW, pd_members=MEMBERS))
    assert verdict.survives == 0
    assert verdict.pd_sentence.startswith("PD survives no failure")
    assert store_state(SLOW.stores[2], verdict) == "slow disk"


def test_a_frozen_store_is_missed_before_pd_calls_it_disconnected():
    verdict = judge(cluster((misses(1, 3), misses(2, 3), store(3, silent_s=5.0))))
    assert verdict.sentence.startswith("Degraded: store 3 does not answer")
    assert "frozen" in verdict.notes[0]


@pytest.mark.parametrize(
    "third", [store(3, silent_s=0.5), store(3, silent_s=5.0, reach=Reach.ANSWERS), misses(3, 1, 2, silent_s=5.0)]
)
def test_a_store_that_shows_life_is_not_gone_by_the_word_of_others(third):
    assert not judge(cluster((misses(1, 3), misses(2, 3), third))).gone


def test_the_last_report_of_a_dead_leader_blocks_nothing():
    facts = cluster((replace(stuck(1, 1), state="Down"), store(2), store(3)))
    assert judge(facts).level is Level.DEGRADED


@pytest.mark.parametrize(
    ("third", "step"), [(store(3, silent_s=5.0), "frozen"), (store(3, silent_s=5.0, reach=Reach.GONE), "start store 3")]
)
def test_the_advice_for_a_missing_store_is_not_to_wait(third, step):
    facts = cluster((misses(1, 3), misses(2, 3), third, store(4)))
    assert step in advice(facts, judge(facts))
