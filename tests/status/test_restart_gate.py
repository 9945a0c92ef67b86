"""``flaredb status`` exits with 0 only if the next machine may be stopped, and raises no false alarm."""

import pytest

from flaredb.status.facts import PdMemberFacts
from flaredb.status.verdict import Level, advice, judge
from tests.status.cluster_facts import cluster, region, store


@pytest.mark.parametrize(
    ("hosts", "members", "spreads", "is_healthy"),
    [
        ("aabc", "", True, False),
        ("abca", "", True, True),
        ("aabc", "", False, False),
        ("aab", "abc", True, False),
        ("aab", "xyz", True, True),
        ("aabb", "aab", True, True),
        ("aaaa", "aaa", True, True),
        ("aabC", "", True, True),
        ("abc", "a", True, True),
        ("abc", "abc", True, True),
        ("xyz", "aaa", True, False),
        ("abc", "aab", True, False),
        ("aaa", "aa", True, True),
        ("aab", "ab", True, True),
        ("abc", "aaa", True, False),
    ],
)
def test_a_cluster_with_enough_machines_must_need_none(hosts, members, spreads, is_healthy):
    """Each letter is the machine of a store or member; a capital one is being drained."""
    stores = (store(n, "Offline" if at.isupper() else "Up", address=f"{at}:{n}") for n, at in enumerate(hosts, 1))
    of_pd = tuple(PdMemberFacts(str(n), True, address_host=at) for n, at in enumerate(members))
    verdict = judge(cluster(tuple(stores), (region(1, 1, 2, 3),), pd_members=of_pd, spreads_by_host=spreads))
    assert verdict.level == (Level.HEALTHY if is_healthy else Level.DEGRADED)
    assert is_healthy or "the loss of machine a;" in verdict.sentence


@pytest.mark.parametrize("state", ["Disconnected", "Down"])
@pytest.mark.parametrize(("hosts", "waits"), [("abca", True), ("abcc", False), ("abcd", False), ("aaca", False)])
def test_no_repair_is_promised_while_replicas_wait_for_a_third_machine(state, hosts, waits):
    stores = (store(n, state if n == 3 else "Up", address=f"{at}:{n}") for n, at in enumerate(hosts, 1))
    verdict = judge(facts := cluster(tuple(stores), spreads_by_host=True))
    assert ("are re-created elsewhere" in verdict.moving_sentence) != waits
    assert ("add a machine" in verdict.moving_sentence) == ("add a machine" in advice(facts, verdict)) == waits


@pytest.mark.parametrize(
    ("hosts", "members", "cure"), [("abb", "abc", "machine c"), ("abc", "abc", ""), ("aaa", "aaa", "")]
)
def test_the_nodes_of_pds_pods_count_as_machines(hosts, members, cure):
    stores = tuple(store(n, address=f"store-{n}:1", host=at) for n, at in enumerate(hosts, 1))
    of_pd = tuple(PdMemberFacts(str(n), host=at, address_host=f"pd-{n}") for n, at in enumerate(members))
    verdict = judge(facts := cluster(stores, pd_members=of_pd, spreads_by_host=True))
    assert verdict.level == bool(cure)
    assert cure in advice(facts, verdict)


def test_labelled_stores_on_one_computer_are_healthy():
    stores = tuple(store(n, address=f"127.0.0.1:{n}", host=f"h{n}") for n in (1, 2, 3))
    assert not judge(cluster(stores, pd_members=tuple(PdMemberFacts(n, address_host="127.0.0.1") for n in "abc"))).level


@pytest.mark.parametrize(
    ("addresses", "members", "is_healthy"),
    [("abcd", "dda", False), ("aaaa", "aaa", True), (["127.0.0.1"] * 4, ["localhost"] * 3, True)],
)
def test_only_a_trial_on_one_computer_may_have_most_members_at_one_address(addresses, members, is_healthy):
    stores = tuple(
        store(n, "Offline" if host == "d" else "Up", address=f"{at}:{n}", host=f"m{n}" if is_healthy else host)
        for n, (at, host) in enumerate(zip(addresses, "abcd", strict=True), 1)
    )
    of_pd = tuple(PdMemberFacts(str(n), True, address_host=at) for n, at in enumerate(members))
    verdict = judge(cluster(stores, (region(1, 1, 2, 3),), pd_members=of_pd, spreads_by_host=True))
    assert verdict.level == (Level.HEALTHY if is_healthy else Level.DEGRADED)


def test_a_trial_needs_the_drained_machine_that_most_members_are_labelled_with():
    stores = tuple(store(n, "Offline" if n == 4 else "Up", address=f"a:{n}", host=f"m{n}") for n in (1, 2, 3, 4))
    of_pd = tuple(PdMemberFacts(str(n), True, address_host="a", host=f"m{at}") for n, at in enumerate("441"))
    assert "the loss of machine m4;" in judge(cluster(stores, (region(1, 1, 2, 3),), pd_members=of_pd)).sentence
