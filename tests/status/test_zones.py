"""What status says about hosts and zones, and what it warns of before a removal."""

from dataclasses import replace

import pytest

from flaredb.status.facts import PdMemberFacts, Reach
from flaredb.status.json_view import json_view
from flaredb.status.verdict import Level, judge
from flaredb.status.zones import drain_warnings, member_removal_warning
from tests.status.cluster_facts import cluster, region, store


def zoned(zones, *voters, pd="abc", **more):
    """A store for each letter of ``zones`` and a member for each of ``pd``; "-" has no zone."""
    stores = tuple(store(at, zone=zone.strip("-"), address=f"h{at}:1") for at, zone in enumerate(zones, 1))
    members = tuple(PdMemberFacts(f"pd{at}", zone=zone.strip("-")) for at, zone in enumerate(pd, 1))
    regions = tuple(region(at, *each) for at, each in enumerate(voters, 1))
    settings = {"replicas_wanted": len(voters[0]), "location_labels": ("zone", "host"), **more}
    return cluster(stores, regions, pd_members=members, **settings)


def with_store(facts, store_id, **changes):
    return replace(facts, stores=tuple(replace(at, **changes) if at.id == store_id else at for at in facts.stores))


WELL = zoned("abca", (1, 2, 3), (2, 3, 4))
IN_A = replace(WELL, leader_zones=("a",))
FIVE = (1, 2, 3, 4, 5)


@pytest.mark.parametrize(
    ("facts", "failures", "sentence", "note"),
    [
        (WELL, 1, "Survives the failure of any 1 zone, PD included.", ""),
        (zoned("abcde", FIVE, pd="abcde"), 2, "any 2 zones", ""),
        (zoned("aabbc", FIVE), 1, "any 1 zone", ""),
        (zoned("aaabc", FIVE), 0, "every region needs zone a.", "add stores in the smaller zones"),
        (zoned("aabb", (1, 2, 3), (1, 3, 4)), 0, "every region needs zone a or b.", "in a third zone"),
        (zoned("abca", (1, 2, 3), (1, 2, 4), location_labels=("host",)), 0, "region 2 needs zone a.", "ls zone,host."),
        (zoned("abc", (1, 2, 3), location_labels=("host", "zone")), 1, "any 1 zone", "location-labels zone,host."),
        (zoned("ab-", (1, 2, 3)), 0, "every region may need zones a and b.", "flaredb ctl store label 3 zone=NAME"),
        (zoned("abc", (1, 2, 3), pd="aab"), 0, "Survives no zone failure: PD needs zone a.", "one member in each"),
        (zoned("abc", (1, 2, 3), pd="b"), 0, "PD needs zone b.", "one member in each"),
        (zoned("abc", (1, 2, 3), pd="---"), 0, "PD may need zones a, b and c.", "--labels zone=NAME"),
        (with_store(WELL, 4, is_slow=True), 0, "region 2 needs zones b and c.", "slow"),
        (with_store(WELL, 2, reach=Reach.GONE), 0, "every region needs zones a and c.", ""),
        (replace(WELL, regions=(region(1, 1, 2, 3, voters_before=(1, 2, 4)),)), 0, "needs zone a.", ""),
        (replace(WELL, regions=(region(1, 1, 2, 4, learners=(3,)),)), 0, "needs zone a.", "a learner"),
        (replace(WELL, leader_zones=("a",)), 1, "any 1 zone", "outside the leader-zones (a) lead region 2"),
        (with_store(IN_A, 4, has_overloaded_links=True), 1, "any 1 zone", "overloaded the links from store 4"),
        (with_store(IN_A, 2, has_overloaded_links=True), 1, "any 1 zone", "lead region 2: flaredb ctl why"),
        (replace(WELL, leader_zones=("x",)), 1, "any 1 zone", "No store is in the leader-zones (x)"),
        (zoned("---", (1, 2, 3), pd="---"), None, "", ""),
    ],
)
def test_zones_are_judged_by_where_the_sound_voters_are(facts, failures, sentence, note):
    shown = json_view(facts, judge(facts))
    assert shown["survives"]["zone_failures"] == failures
    assert sentence in shown["survives"]["zone_why"]
    assert note in " ".join(shown["notes"])
    assert bool(note) == bool(shown["notes"])


def test_a_cluster_that_depends_on_a_zone_keeps_its_exit_status():
    assert judge(zoned("aab", (1, 2, 3))).level is Level.HEALTHY


def test_leaders_that_have_left_supported_links_do_not_change_the_exit_status():
    assert judge(with_store(IN_A, 4, has_overloaded_links=True)).level is Level.HEALTHY


def test_members_take_the_labels_of_the_stores_on_their_machines():
    members = tuple(PdMemberFacts(f"pd{at}", address_host=host) for at, host in enumerate(("h1", "h2", "h3")))
    verdict = judge(replace(WELL, pd_members=members))
    assert (verdict.hosts.failures, verdict.zones.failures) == (1, 1)
    crowded = judge(replace(WELL, pd_members=(*members[:2], replace(members[2], address_host="h1"))))
    assert crowded.hosts.sentence == "Survives no host failure: PD needs host h1."
    assert crowded.zones.needed == ("a",)


def test_a_learner_of_pd_does_not_count():
    facts = zoned("abc", (1, 2, 3))
    learning = replace(facts, pd_members=(*facts.pd_members[:2], replace(facts.pd_members[2], is_learner=True)))
    assert judge(learning).zones.needed == ("a", "b")


@pytest.mark.parametrize(
    ("facts", "warned", "words"),
    [
        (WELL, {2, 3}, "the cluster no longer survives the failure of a zone."),
        (zoned("aabbcc", (1, 3, 5)), set(), ""),
        (with_store(zoned("aabbcc", (1, 3, 5)), 6, state="Offline"), {5}, "no longer"),
        (with_store(zoned("aabbcc", (1, 3, 5)), 6, state="Down"), {5}, "no longer"),
        (zoned("abcd", (1, 2, 3), leader_zones=("d",)), {4}, "no store is left in the leader-zones"),
        (zoned("aabbcc", (1, 3, 5), location_labels=("host",)), {1, 2, 3, 4, 5, 6}, "may no longer survive"),
        (zoned("abcdea", FIVE), {2, 3, 4, 5}, "survives the failure of 1 zone in place of 2"),
        (with_store(zoned("----", (1, 2, 3)), 4, address="h1:2"), {2, 3}, "no longer survives the failure of a host"),
    ],
)
def test_a_drain_that_lowers_what_is_survived_has_a_warning(facts, warned, words):
    warnings = drain_warnings(facts)
    assert set(warnings) == warned
    assert all(words in warning for warning in warnings.values())


def test_a_passing_outage_does_not_silence_the_warning_of_a_drain():
    well = zoned("abcc", (1, 2, 3), location_labels=("host",))
    lagging = replace(well, regions=(replace(well.regions[0], pending=frozenset({2})),))
    for facts in (well, lagging, with_store(well, 2, reach=Reach.GONE)):
        assert "no longer survives the failure of a zone" in drain_warnings(facts).get(1, "")


def test_the_removal_of_a_member_has_a_warning_unless_as_much_is_survived():
    facts = zoned("abc", (1, 2, 3), pd="abcab")
    assert "no longer survives the failure of a zone" in member_removal_warning(facts, "pd3")
    dead = zoned("abc", (1, 2, 3), pd="abcc")
    dead = replace(dead, pd_members=(*dead.pd_members[:3], replace(dead.pd_members[3], is_well=False)))
    assert member_removal_warning(dead, "pd4") == ""
