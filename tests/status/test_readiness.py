"""A healthy cluster's servers are ready and answer at their addresses, whichever tool is asked."""

import re
import socket
import tomllib
from types import SimpleNamespace

import pytest

from flaredb.local.cluster import dump_toml
from flaredb.local.waiting import wait_until
from flaredb.status import gather, readiness, store_pages
from flaredb.status.pd_http import Pd
from flaredb.status.poller import Poller
from flaredb.status.store_pages import Page, ask_store
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.patience import HANG_S
from tests.status.test_gather import CannedPd, a_store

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


@pytest.mark.parametrize("case", CASES)
def test_status_and_the_console_agree(monkeypatch, case):
    faults, said = CASES[case]
    peers = [{"id": n, "store_id": n, "role_name": "Voter"} for n in (1, 2, 3)]
    members = [{"name": f"p{n}", "member_id": n, "client_urls": [f"http://h{n}:4"], "health": True} for n in (1, 2, 3)]
    pd = CannedPd(
        {
            "/regions": {"regions": [{"id": 9, "peers": peers, "leader": peers[0]}]},
            "/health": members,
            "/operators": [],
            "/operators/records": [],
            "/config/replicate": {"max-replicas": 3},
            "/config/schedule": {"max-store-down-time": "30m0s"},
        }
    )
    pd.stores = lambda: [
        a_store(n, f"h{n}:3")._replace(address=f"h{n}:1", peer_address=f"h{n}:2", release="0.9.0") for n in (1, 2, 3)
    ]

    def answer(address, path, *_):
        usual = Page("[9]" if path.startswith("/regions") else "" if path == "/metrics" else "[]", True)
        return next((page for pattern, page in faults.items() if re.fullmatch(pattern, address + path)), usual)

    monkeypatch.setattr(store_pages, "ask_store", answer)
    for module in (gather, readiness):
        monkeypatch.setattr(module, "time", SimpleNamespace(sleep=lambda _: None, monotonic=lambda: 0))
    verdict = gather.check_health(pd)[1]
    assert (verdict.level, said in verdict.sentence) == (bool(said), True), verdict.sentence
    assert verdict.survives == ("store" not in said)
    assert Poller(pd).poll().verdict == verdict


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("setting", ["advertise-addr", "advertise-peer-addr"])
def test_a_rolling_restart_with_a_wrong_address_stops_at_the_first_store(setting):
    with (
        socket.socket() as closed,
        Cluster(stores=3) as cluster,
        cluster.connect(timeout=HANG_S, idempotent=True) as db,
    ):
        closed.bind(("127.0.0.1", 0))
        pd, file = Pd(cluster.address), cluster._running().directory / "store-1.toml"
        assert wait_until(lambda: run("status", "--pd", cluster.address).code == 0, HANG_S)
        run("ctl", "scheduler", "pause", "balance-leader-scheduler", "3600", "--pd", cluster.address)
        cluster.stop(1)
        tables = tomllib.loads(file.read_text())
        tables["server"][setting] = f"127.0.0.1:{closed.getsockname()[1]}"
        file.write_text(dump_toml(tables))
        cluster.restart(1)

        def names_the_setting():
            ran = run("status", "--pd", cluster.address, "-o", "json")
            assert ran.code, ran.out
            return setting in ran.out

        assert wait_until(names_the_setting, HANG_S)
        assert wait_until(
            lambda: "flaredb_cluster_health 1" in ask_store(pd.addresses[0], "/metrics?health").text, HANG_S
        )
        db.put(b"key", b"value")
