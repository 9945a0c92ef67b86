"""What the tools say of a store that accepts connections and never responds."""

import socket

import pytest

from flaredb.cli.doctor import examine
from flaredb.status import store_pages
from flaredb.status.poller import Poller
from flaredb.status.why import explain
from tests.status.cluster_facts import CannedPd, cluster, region, store


@pytest.fixture
def asked(monkeypatch):
    paths = []
    monkeypatch.setattr(store_pages, "ask_store", lambda _at, path, *_: paths.append(path) or store_pages.Page())
    return paths


@pytest.fixture
def pd(asked):
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        address = f"127.0.0.1:{frozen.getsockname()[1]}"
        silent = store(1, "Disconnected", address=address, status_address=address)
        listed = {"id": 1, "address": address, "status_address": address, "state_name": "Disconnected"}
        yield CannedPd(
            cluster((silent,), (region(2, 1),), replicas_wanted=1),
            {
                "/stores": {"stores": [{"store": listed}]},
                "/why/region/2": {"region_id": 2, "why": "Region 2 has no majority."},
            },
        )


def test_top_and_the_console_wait_for_it_only_once(pd, asked):
    assert Poller(pd).poll().verdict.gone == {1}
    assert len(asked) == 1


def test_the_doctor_does_not_call_it_reachable(pd, monkeypatch):
    monkeypatch.setattr(examine, "Pd", lambda _urls: pd)
    monkeypatch.setattr(examine, "_clock", lambda _pd: ())
    [found] = [finding for finding in examine.examine(None, None, "") if finding.check == "reach"]
    assert found.severity
    assert "frozen" in found.fix


def test_why_names_the_last_resort_for_a_lost_majority(pd):
    assert "remove-failed-stores 1 --dry-run" in explain(pd, "/why/region/2")[1]
