"""The verdict follows from PD's roll call alone, wherever it is asked, and never overstates what a cluster survives."""

import asyncio
from dataclasses import replace
from itertools import combinations, permutations
from random import Random
from types import SimpleNamespace

import pytest

from flaredb.model.cluster import StoreHealth
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.server.pd.pages.facts import store_facts, unready_by_heartbeat
from flaredb.server.roll_call.attendance import attendance_of
from flaredb.server.roll_call.leader import Outcome
from flaredb.status import gather, store_pages
from flaredb.status.facts import PdMemberFacts, Reach
from flaredb.status.poller import Poller
from flaredb.status.store_pages import Page
from flaredb.status.verdict import advice, judge
from flaredb.wire.roll_call import Failure, Report, ServerId, Target
from tests.pd import helpers
from tests.server.scheduling_fake import status
from tests.status.cluster_facts import CannedPd, cluster, grouped_regions, region, store


def target(server, *, is_member=False, is_peer=False, setting=""):
    return Target(ServerId(7, server, is_member), f"h{server}:1", is_peer, setting)


def failure(server, kind="refused", reason="why", **place):
    return Failure(target(server, **place), kind, reason)


def report(unheard=(), lacking_regions=(), **more):
    said = Report(heard=tuple({1, 2, 3} - {*unheard}), unheard=unheard, **more)
    return {"report": said, "lacking_regions": lacking_regions}


def failed(server, kind="refused", *, is_member=False, **signs_of_life):
    return {"failure": failure(server, kind, is_member=is_member), **signs_of_life}


def pd_with(stores=None, members=None, stats_of_2=None, **meta_of_2):
    """Three members p1 to p3, and region 9 on the stores 1 to 3. A store whose outcome is None is not called."""
    outcomes = [
        Outcome(target(n, is_member=is_member), **outcome)
        for is_member, special in ((False, stores or {}), (True, members or {}))
        for n in (1, 2, 3)
        if (outcome := special.get(n, report()))
    ]
    found = attendance_of(outcomes, {n: f"p{n}" for n in (1, 2, 3)})
    statuses = [status(n) for n in (1, 2, 3)]
    for n, each in enumerate(statuses, 1):
        meta = {"address": f"h{n}:20160", "status_address": f"h{n}:3", "version": "", **(meta_of_2 if n == 2 else {})}
        stats = replace(each.stats, **(stats_of_2 or {})) if n == 2 else each.stats
        statuses[n - 1] = replace(each, meta=replace(each.meta, **meta), stats=stats)
    made = helpers.region(9, stores=(1, 2, 3))
    regions = asyncio.run(grouped_regions([RegionRecord(made, made.peers[0])], found.lacking, found.behind, ()))
    pd_members = [
        PdMemberFacts(
            f"p{n}", address=f"h{n}:4", address_host=f"h{n}", unheard=found.unheard_members.get(n, frozenset())
        )
        for n in (1, 2, 3)
    ]
    facts = cluster(
        tuple(store_facts(each, found, helpers.WALL_MS / 1_000 + 7) for each in statuses),
        tuple(regions),
        pd_members=tuple(pd_members),
        unready=(*found.unready, *unready_by_heartbeat(statuses, found)),
        cluster_id=7,
    )
    return CannedPd(facts)


@pytest.fixture(autouse=True)
def no_waits(monkeypatch):
    monkeypatch.setattr(gather, "time", SimpleNamespace(sleep=lambda _: None, monotonic=lambda: 0))
    monkeypatch.setattr(store_pages, "ask_store", lambda *_: Page())


MISS_2 = {1: report([2]), 3: report([2])}
CASES = {
    "all is well": ({}, {}, 0, "Healthy"),
    "a cut between followers": ({2: report([3]), 3: report([2])}, {}, 1, "store 2 hears nothing from store 3"),
    "a cut of one direction": ({2: report([3])}, {}, 1, "store 2 hears nothing from store 3"),
    "a partner that was removed": ({2: report([7])}, {1: report([7])}, 0, "Healthy"),
    "a cut between members": ({}, {2: report([3])}, 1, "PD's member p2 hears nothing from p3"),
    "a voter is behind": ({2: report(behind_regions=[9])}, {}, 1, "store 2 is not ready"),
    "its leader knows that first": ({1: report(lagging=[(9, 2)])}, {}, 1, "store 2 is not ready"),
    "a move fills a replica": ({2: report(behind_regions=[77])}, {}, 0, "Healthy"),
    "a replica is missing": ({2: report(lacking_regions=[9])}, {}, 1, "fewer than 3 healthy replicas"),
    "a store stops": ({2: report(is_stopping=True)}, {}, 1, "store 2 is not ready"),
    "a member is behind": ({}, {2: report(behind_regions=[1])}, 1, "member p2 is not ready"),
    "a member lags": ({}, {1: report(lagging=[(1, 2)])}, 1, "member p2 is not ready"),
    "a wrong client address": ({2: failed(2, "unusable")}, {}, 1, "of store 2 (h2:1) fails for PD's leader: why"),
    "one that works only at PD": ({1: report(failures=[failure(2)])}, {}, 1, "of store 2 (h2:1) fails for store 1"),
    "a wrong peer address": ({1: report(failures=[failure(2, is_peer=True)])}, {}, 1, "advertise-peer-addr of store 2"),
    "a store cannot reach a member": ({1: report(failures=[failure(2, is_member=True)])}, {}, 1, "of PD's member p2"),
    "a member's wrong address": ({}, {2: failed(2, is_member=True)}, 1, "advertise-client-urls of PD's member p2"),
    "its peer URL": ({}, {1: report(failures=[failure(2, is_member=True, is_peer=True)])}, 1, "advertise-peer-urls of"),
    "its URL for raw clients": (
        {},
        {1: report(failures=[failure(2, is_member=True, setting="x")])},
        1,
        "x of PD",
    ),
    "a reason with control characters": ({1: report(failures=[failure(2, reason="\x1b[2J")])}, {}, 1, r"\x1b[2J"),
    "a dead store": ({2: failed(2), **MISS_2}, {}, 1, "store 2 does not answer"),
    "a frozen store": ({2: failed(2, "silent"), **MISS_2}, {}, 1, "store 2 does not answer"),
    "all stores are dead": ({n: failed(n) for n in (1, 2, 3)}, {}, 2, "stores 1, 2 and 3 do not answer"),
    "all have a wrong port": ({n: failed(n, answers_peers=True) for n in (1, 2, 3)}, {}, 1, "of stores 1, 2 and 3"),
    "PD reaches no store": ({n: failed(n, "silent") for n in (1, 2, 3)}, {}, 1, "fails for PD's leader"),
    "a firewall refuses PD": ({n: failed(n, is_connected=True) for n in (1, 2, 3)}, {}, 1, "fails for PD's leader"),
    "a reboot leaves a connection": ({2: failed(2, is_connected=True), **MISS_2}, {}, 1, "store 2 does not answer"),
}


@pytest.mark.parametrize("case", CASES)
def test_every_tool_gives_the_same_verdict_from_everywhere(monkeypatch, case):
    stores, members, level, said = CASES[case]
    pd = pd_with(stores, members)
    afar = gather.check_health(pd)[1]
    assert (afar.level, said in afar.sentence) == (level, True), afar.sentence
    assert afar.hosts.failures == (not level)
    assert "unsafe" not in str(afar.notes)
    assert Poller(pd).poll().verdict.sentence == afar.sentence
    monkeypatch.setattr(store_pages, "ask_store", lambda at, *_: Page(f"store {at[1]} of cluster 7\n", True))
    near = gather.check_health(pd)[1]
    assert (near.sentence, near.notes) == (afar.sentence, tuple(at for at in afar.notes if "not try" not in at))


def test_the_addresses_that_could_not_be_tried_are_named(monkeypatch):
    monkeypatch.setattr(store_pages, "ask_store", lambda address, *_: Page(answered=address.endswith(":4")))
    notes = gather.check_health(pd_with())[1].notes
    assert "Could not try h1:20160, h2:20160 and h3:20160 from this machine; PD has checked them." in notes


@pytest.mark.parametrize(
    ("heartbeat", "level"),
    [
        ({}, 0),
        ({"is_stopping": True}, 1),
        ({"health": StoreHealth(is_behind=True)}, 1),
        ({"health": StoreHealth(unheard_stores=(3,))}, 1),
    ],
)
def test_the_heartbeat_speaks_for_a_store_that_gives_no_report(heartbeat, level):
    verdict = gather.check_health(pd_with({2: None}, stats_of_2=heartbeat))[1]
    assert verdict.level == level


@pytest.mark.parametrize(
    ("first", "level"),
    [(report(), 0), (failed(2), 1), (report(is_stopping=True), 1), (report(lacking_regions=[9]), 1)],
)
def test_a_replica_that_is_behind_is_excused_only_if_it_was_seen_to_be_sound(monkeypatch, first, level):
    pd, later = pd_with({2: first, 3: report(behind_regions=[9])}), pd_with({2: report(behind_regions=[9])})
    monkeypatch.setattr(gather.time, "sleep", lambda _: pd.pages.update(later.pages))
    assert gather.check_health(pd)[1].level == level


@pytest.mark.parametrize(
    ("lost", "unheard", "is_advised"),
    [
        ({"reach": Reach.GONE}, (), False),
        ({"reach": Reach.GONE}, (2, 3), False),
        ({"reach": Reach.UNKNOWN, "silent_s": 5}, (2, 3), False),
        ({"reach": Reach.SILENT}, (2, 3), False),
        ({"state": "Disconnected"}, (), True),
        ({"state": "Disconnected", "reach": Reach.ANSWERS}, (), False),
        ({"state": "Disconnected", "reach": Reach.GONE, "was_heard": False}, (), False),
    ],
)
def test_an_unsafe_recovery_is_named_only_if_pd_misses_the_stores(lost, unheard, is_advised):
    """A store that misses all others may be the one at fault."""
    facts = cluster((store(1, unheard_stores=frozenset(unheard)), store(2, **lost), store(3, **lost)))
    verdict = judge(facts)
    assert verdict.level == 2
    assert ("unsafe" in str(verdict.notes), "unsafe" in advice(facts, verdict)) == (is_advised, is_advised)


def test_two_members_on_three_machines_need_a_third():
    stores = tuple(store(n, address=f"{at}:1") for n, at in enumerate("abc", 1))
    facts = cluster(stores, pd_members=tuple(PdMemberFacts(at, address_host=at) for at in "ab"))
    verdict = judge(facts)
    assert "PD has only 2 members" in verdict.sentence
    assert "flaredb pd --join" in advice(facts, verdict)


def test_a_single_machine_is_healthy_and_says_what_it_would_not_survive():
    stores = tuple(store(n, address=f"a:{n}") for n in (1, 2, 3))
    verdict = judge(cluster(stores, pd_members=(PdMemberFacts("pd", address_host="a"),)))
    assert not verdict.level
    assert verdict.hosts.sentence == "Survives no host failure: all running servers are on host a."
    assert "single member" in verdict.pd_sentence


def test_with_any_cuts_the_failures_that_are_promised_leave_a_connected_majority():
    rng = Random(1)
    for _ in range(300):
        ids = range(1, rng.choice((3, 5)) + 1)
        cuts = set(rng.sample(list(permutations(ids, 2)), rng.randrange(4)))
        stores = tuple(
            store(n, reach=Reach.ANSWERS, unheard_stores=frozenset(b for a, b in cuts if a == n)) for n in ids
        )
        verdict = judge(cluster(stores, (region(1, *ids),), replicas_wanted=len(ids)))
        assert bool(verdict.level) == bool(cuts)
        for lost in combinations(ids, verdict.survives) if verdict.survives else ():
            majorities = combinations({*ids} - {*lost}, len(ids) // 2 + 1)
            assert any(cuts.isdisjoint(permutations(each, 2)) for each in majorities), (cuts, lost)


@pytest.mark.parametrize(
    ("page", "said"),
    [
        (Page("store 2 of cluster 7\n", True), ""),
        (Page("store 2 of cluster 8\n", True), "Another server answers at the advertise-status-addr of store 2 (h2:3)"),
        (Page("store 1 of cluster 7\n", True), "Another server answers"),
        (Page("<html>", True), "Another server answers"),
        (Page(error_status=403), "Another server answers"),
        (Page("", True), "Could not try the advertise-status-addr of store 2"),
        (Page(), "Could not try the advertise-status-addr of store 2"),
    ],
)
def test_a_status_address_without_proof_gets_a_note(monkeypatch, page, said):
    pd = pd_with()
    pages = {f"h{n}:3": Page(f"store {n} of cluster 7\n", True) for n in (1, 3)}
    monkeypatch.setattr(store_pages, "ask_store", lambda address, *_: pages.get(address, page))
    verdict = gather.check_health(pd)[1]
    assert not verdict.level
    assert [said in note for note in verdict.notes if "status-addr" in note] == [True] * bool(said)
    assert not Poller(pd).poll().verdict.level


def test_the_loopback_status_address_of_another_machine_is_not_tried(monkeypatch):
    pd = pd_with(status_address="127.0.0.1:3", address="192.0.2.1:1")
    pages = {"h3:3": Page("store 3 of cluster 7\n", True)}
    monkeypatch.setattr(store_pages, "ask_store", lambda at, *_: pages.get(at, Page("store 1 of cluster 7\n", True)))
    assert "status-addr" not in str(gather.check_health(pd)[1].notes)


def test_a_silent_url_for_one_kind_of_client_fails():
    silent = [failure(2, "silent", is_member=True, setting="advertise-raw-client-urls")]
    verdict = gather.check_health(pd_with(members={2: report(failures=silent)}))[1]
    assert verdict.level == 1
    assert "the advertise-raw-client-urls of PD's member p2 (h2:1) fails" in verdict.sentence
