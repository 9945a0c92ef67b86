"""With servers before 0.10, the tools themselves ask whether servers are ready and answer at their addresses."""

import re
from dataclasses import replace
from socket import gethostname
from types import SimpleNamespace

import pytest

from flaredb.status import gather, older_servers, store_pages
from flaredb.status.poller import Poller
from flaredb.status.store_pages import Page
from tests.status.test_gather import a_store, canned_pd
from tests.status.test_promise import report

CLOSED, SILENT, UNREADY = Page(refused=True), Page(), Page(error_status=500)
CASES = {
    "all is well": ({}, ""),
    "a voter is behind": ({"h2:3/ready": UNREADY}, "store 2 is not ready"),
    "a move fills a replica": ({"h2:3/ready": UNREADY, ".*behind": Page("[77]", True)}, ""),
    "a store stops answering": ({"h2:3/(ready|.*behind)": SILENT}, "store 2 is not ready"),
    "a busy store is behind": ({"h2:3/ready": SILENT}, "store 2 is not ready"),
    "a busy store has caught up": ({"h2:3/ready": SILENT, ".*behind": Page("[]", True)}, ""),
    "a firewall rejects clients and peers": ({"h.:[12]": CLOSED}, ""),
    "a wrong port for clients": ({"h2:1": CLOSED}, "advertise-addr of store 2 (h2:1)"),
    "the same on all stores": ({"h.:1": CLOSED}, "advertise-addr of stores 1, 2 and 3"),
    "a wrong peer address": ({"h2:2": SILENT}, "advertise-peer-addr of store 2"),
    "a wrong host in all addresses": ({"h2:[123].*": SILENT}, "advertise-addr of store 2"),
    "hidden status ports": ({"h.:3.*": SILENT, "h2:1": CLOSED}, "advertise-addr of store 2"),
    "hidden peer ports": ({"h.:2": CLOSED}, ""),
    "only PD is in reach": ({"h.:[123].*": SILENT}, ""),
    "a firewall rejects all but PD": ({"h.:[123].*": CLOSED}, ""),
    "only one machine is in reach": ({"h[23].*": SILENT}, ""),
    "a member knows no leader": ({"h2:4/ready": UNREADY}, "member p2 is not ready"),
    "a member's wrong address": ({"h2:4.*": CLOSED}, "advertise-client-urls of PD's member p2"),
}
"""Ports 1 to 4 are those for clients, peers, the status and PD."""

WITHOUT_STATUS_PORTS = (
    "a wrong host in all addresses",
    "hidden status ports",
    "only PD is in reach",
    "a firewall rejects all but PD",
    "only one machine is in reach",
)


def cluster_of_0_9(monkeypatch, faults):
    stores = [a_store(n, f"h{n}:3")._replace(regions=1) for n in (1, 2, 3)]
    pd = canned_pd([at._replace(address=f"h{at.id}:1", peer_address=f"h{at.id}:2", release="0.9.0") for at in stores])

    def answer(address, path, *_):
        usual = Page("[9]" if path.startswith("/regions") else "" if path == "/metrics" else "[]", True)
        return next((page for pattern, page in faults.items() if re.fullmatch(pattern, address + path)), usual)

    monkeypatch.setattr(store_pages, "ask_store", answer)
    for module in (gather, older_servers):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=lambda _: None, monotonic=lambda: 0))
    return pd


def upgrade_pd(pd):
    members = [{"id": n, **report()} for n in (1, 2, 3)]
    pd.pages["/roll-call"] = {"stores": [{"id": n} for n in (1, 2, 3)], "members": members}
    return pd


@pytest.mark.parametrize("case", CASES)
def test_status_and_the_console_agree(monkeypatch, case):
    faults, said = CASES[case]
    pd = cluster_of_0_9(monkeypatch, faults)
    verdict = gather.check_health(pd)[1]
    assert (verdict.level, said in verdict.sentence) == (bool(said), True), verdict.sentence
    assert verdict.survives == ("store" not in said)
    assert replace(Poller(pd).poll().verdict, notes=()) == replace(verdict, notes=())
    assert ("Could not check the readiness" in str(verdict.notes)) == (case in WITHOUT_STATUS_PORTS)


@pytest.mark.parametrize("case", [case for case in CASES if "member" not in case])
def test_the_same_is_found_while_only_pd_is_upgraded(monkeypatch, case):
    faults, said = CASES[case]
    verdict = gather.check_health(upgrade_pd(cluster_of_0_9(monkeypatch, faults)))[1]
    assert (verdict.level, said in verdict.sentence) == (bool(said), True), verdict.sentence


def test_an_older_store_out_of_reach_gets_time_to_report_that_it_hears_nobody(monkeypatch):
    pd = upgrade_pd(cluster_of_0_9(monkeypatch, {"h.:[123].*": SILENT}))
    first, *others = pd.stores()
    later = [first._replace(unheard_stores=frozenset({2, 3})), *others]
    monkeypatch.setattr(older_servers.time, "sleep", lambda _: setattr(pd, "stores", lambda: later))
    assert "store 1 hears nothing" in gather.check_health(pd)[1].sentence


@pytest.mark.parametrize(
    ("host_name", "beats", "level"), [("far", True, 0), ("far", False, 2), (gethostname(), True, 2)]
)
def test_only_their_heartbeats_tell_stores_behind_a_tunnel_from_dead_ones(monkeypatch, host_name, beats, level):
    stores = [a_store(n, f"127.0.0.1:{n}")._replace(host_name=host_name.lower(), release="0.9.0") for n in (1, 2, 3)]
    pd = canned_pd(stores)

    def sleep(_seconds):
        stores[0] = stores[0]._replace(heard_at_s=stores[0].heard_at_s + beats)

    monkeypatch.setattr(store_pages, "ask_store", lambda *_: CLOSED)
    monkeypatch.setattr(older_servers, "time", SimpleNamespace(sleep=sleep, monotonic=lambda: 0))
    verdict = gather.check_health(pd)[1]
    assert verdict.level == level
    assert "unsafe" not in str(verdict.notes)
