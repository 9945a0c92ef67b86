"""``flaredb status`` exits with 0 only if the next machine may be stopped, and raises no false alarm."""

import time
from types import SimpleNamespace

import pytest

from flaredb.cli.status.command import assess
from flaredb.status import older_servers, store_pages
from flaredb.status.facts import PdMemberFacts
from flaredb.status.store_pages import Page
from flaredb.status.verdict import Level, advice, judge
from tests.status.cluster_facts import cluster, region, store
from tests.status.test_gather import CannedPd, a_store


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


@pytest.mark.parametrize(
    ("silent", "has_stopped"), [("", False), ("p2:1", True), ("p2:1", False), ("h2:1", True), ("h2:1", False)]
)
def test_an_older_pd_decides_whether_a_silent_process_has_stopped_or_is_out_of_reach(monkeypatch, silent, has_stopped):
    stores = [a_store(n, f"h{n}:1").raw for n in (1, 2, 3)]
    for each in stores:
        each["status"]["region_count"] = 1
    members = [{"name": f"p{n}", "member_id": n, "client_urls": [f"http://p{n}:1"], "health": True} for n in (1, 2, 3)]
    peers = [{"id": n, "store_id": n, "role_name": "Voter"} for n in (1, 2, 3)]
    pages = {
        "/stores": {"stores": stores},
        "/regions": {"regions": [{"id": 9, "peers": peers, "leader": peers[0]}]},
        "/health": members,
        "/operators": [],
        "/operators/records": [],
        "/config/replicate": {"max-replicas": 3},
        "/config/schedule": {"max-store-down-time": "30m0s"},
    }
    waits = []

    def let_pd_notice(seconds):
        waits.append(seconds)
        if has_stopped and silent == "p2:1":
            members[1]["health"] = False
        elif has_stopped:
            stores[1]["store"]["state_name"] = "Disconnected"

    monkeypatch.setattr(older_servers, "time", SimpleNamespace(sleep=let_pd_notice, monotonic=time.monotonic))
    monkeypatch.setattr(store_pages, "ask_store", lambda at, *_: Page("[9]", answered=at != silent))
    assert assess(SimpleNamespace(pd=CannedPd(pages)))[1].level == has_stopped
    assert len(waits) == bool(silent)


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
