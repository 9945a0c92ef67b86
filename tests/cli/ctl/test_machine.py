"""``flaredb ctl machine`` against PD's core."""

import json
from types import SimpleNamespace

import pytest

from flaredb.cli.ctl import machine, waiting
from flaredb.pd.cluster.schedule_messages import CancelDrain, SetStoreLabels
from flaredb.status.pd_answers import decode_member, decode_store
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.store_pages import Page
from tests.cli.ctl.test_with_core import serving
from tests.pd.test_machines import machines


def a_member(address_host="", **labels):
    listed = [{"key": key, "value": value} for key, value in labels.items()]
    urls = [f"http://{address_host}:2379"] if address_host else []
    return decode_member({"member_id": 1, "name": "pd-1", "client_urls": urls, "labels": listed})


def a_store(store_id, status_address=""):
    meta = {"id": store_id, "address": f"h{store_id}:20160", "state_name": "Up", "status_address": status_address}
    return decode_store({"store": {**meta, "last_heartbeat": 1_700_000_000 * 10**9}})


def at_each_pause(monkeypatch, cluster, action):
    """The model's time is the command's."""
    clock = waiting.Clock(lambda: cluster.now_ms / 1000, lambda _seconds: action())
    monkeypatch.setattr(machine, "Clock", lambda: clock)


async def test_a_drain_outlasts_changes_of_pds_leader_and_can_be_repeated(monkeypatch):
    cluster, stores, failures = machines(), Pd.stores, [PdRefused(503, "no leader")]

    def fail_once(pd, **options):
        if failures:
            raise failures.pop()
        return stores(pd, **options)

    monkeypatch.setattr(Pd, "stores", fail_once)
    monkeypatch.setattr(Pd, "health", lambda _pd: [])
    at_each_pause(monkeypatch, cluster, lambda: cluster.run(500))
    cluster.restart_pd()
    async with serving(cluster) as served:
        ran = await served.done("machine drain h1")
        assert "regions left" in ran.err
        assert ran.out == "machine h1 is drained and may be switched off\n"
        assert not cluster.peers_on(11) + cluster.peers_on(12)
        assert json.loads((await served.done("machine drain h1 -o json")).out)["state"] == "drained"
        assert (await served.done("machine")).rows[1] == ["h1", "drained", "0", "0", "0", "11 12"]
        ran = await served.run("machine drain h2")
        assert ran.code == 1
        assert "add a machine first" in ran.err


async def test_a_drain_that_is_stuck_or_cancelled_fails_with_the_reason(monkeypatch):
    cluster = machines(halt_scheduling=True)
    async with serving(cluster) as served:
        assert "keep it running" in (await served.done("machine drain h1 --no-wait")).out
        at_each_pause(monkeypatch, cluster, lambda: cluster.run(7_000))
        ran = await served.run("machine drain h1 --timeout 21")
        assert (ran.code, ran.out) == (1, "")
        assert "halt-scheduling" in ran.err
        assert "stores 11 and 12" in (await served.done("machine cancel-drain h1")).out
        at_each_pause(monkeypatch, cluster, lambda: cluster.ask(CancelDrain("h1")))
        ran = await served.run("machine drain h1")
        assert (ran.code, ran.out) == (1, "")
        assert "cancelled" in ran.err


@pytest.mark.thorough
@pytest.mark.parametrize("new_labels", [(), (("host", "h1"), ("zone", "a")), (("host", "renamed"),)])
async def test_a_store_that_appears_there_with_other_labels_keeps_the_machine_running(monkeypatch, new_labels):
    cluster = machines()

    def restart_with_one_more():
        if 13 not in cluster.stores:
            for store_id in (11, 12) if new_labels else ():
                cluster.ask(SetStoreLabels(store_id, new_labels, replace_all=True))
            cluster.add_store(13, new_labels)
        cluster.run(2_000)

    monkeypatch.setattr(Pd, "health", lambda _pd: [])
    at_each_pause(monkeypatch, cluster, restart_with_one_more)
    async with serving(cluster) as served:
        for _ in range(1 if new_labels else 2):
            ran = await served.run("machine drain h1")
            assert (ran.code, ran.out) == (1, "")
            assert "store 13" in ran.err


@pytest.mark.parametrize(
    ("place", "is_there"),
    [
        ({"host": "h1"}, True),
        ({"host": "h1", "zone": "b"}, False),
        ({"address_host": "10.0.0.1"}, True),
        ({"address_host": "H1"}, True),
        ({"address_host": "10.0.0.2"}, False),
    ],
)
def test_a_member_of_pd_must_leave_first(place, is_there):
    pd = SimpleNamespace(stores=list, health=lambda: [a_member(**place)])
    advice = machine._next_step(*machine._members_on(pd, {"host": "h1", "zone": "a", "addresses": ["10.0.0.1"]}))
    assert ("member delete name pd-1" in advice, "may be switched off" in advice) == (is_there, not is_there)


@pytest.mark.parametrize(
    ("place", "is_in_doubt"),
    [
        ({"address_host": "db1.example"}, True),
        ({"address_host": "192.0.2.1"}, True),
        ({"address_host": "10.0.0.2"}, False),
        ({"address_host": "H2"}, False),
        ({"address_host": "db2.example", "host": "h2"}, False),
        ({"address_host": "db2.example", "zone": "b"}, False),
    ],
)
def test_a_member_of_pd_is_named_unless_it_is_known_to_be_elsewhere(place, is_in_doubt):
    other = SimpleNamespace(labels={"host": "h2"}, address="10.0.0.2:20160")
    pd = SimpleNamespace(stores=lambda: [other], health=lambda: [a_member(**place)])
    advice = machine._next_step(*machine._members_on(pd, {"host": "h1", "zone": "a", "addresses": ["10.0.0.1"]}))
    assert (f"check pd-1 at {place['address_host'].lower()}" in advice) == is_in_doubt


@pytest.mark.parametrize(
    ("own", "other", "said"),
    [("/db/ca.key", "", "(/db/ca.key)"), ("/db/ca.key", "/ca.key", ""), ("", "", ""), (None, "", "if you keep it")],
)
def test_a_drain_names_the_only_key_of_the_authority_and_local_backups(monkeypatch, own, other, said):
    pages = {1: Page(own or "", answered=own is not None), 2: Page(other, answered=True)}
    monkeypatch.setattr(machine, "ask_stores", lambda *_: pages)
    pd = SimpleNamespace(tls=True, hosts=(), stores=lambda **_: [], backups=lambda: SimpleNamespace(place="/saved"))
    *key, backups = machine._only_there(pd, {"stores": [1]}, has_member=True)
    assert "/saved" in backups
    assert said in key[0] if said else not key


@pytest.mark.parametrize(
    ("labels", "boot_ids", "beside", "in_doubt"),
    [
        (("", "", ""), "aab", [2], []),
        (("vm", "", "x"), "aab", [2], []),
        (("vm", "vm@h2", "vm@h3"), "aab", [2], [3]),
        (("vm", "vm@h2", "vm@h3"), "abc", [], [2, 3]),
        (("vm", "vm@h2", "x"), ("a", "", ""), [], [2]),
        (("x", "", ""), "aab", [], []),
        (("vm", "x", "y"), "aab", [], []),
        (("", "", ""), "aaa", [], []),
        (("", "", ""), ("a", "a", ""), [2], []),
    ],
)
def test_a_drain_finds_the_stores_at_other_addresses_of_its_machine(labels, boot_ids, beside, in_doubt):
    earlier = [
        a_store(at)._replace(labels={"host": label}, boot_id=boot_id, host_name="vm")
        for at, (label, boot_id) in enumerate(zip(labels, boot_ids, strict=True), 1)
    ]
    stores = [earlier[0]._replace(state="Tombstone", boot_id=""), *earlier[1:]]
    assert machine._stores_by_kernel(earlier, stores, {"host": labels[0], "stores": [1]}) == (beside, in_doubt)


@pytest.mark.parametrize(
    ("before", "after", "heard", "expected"),
    [
        ("abc", "abc", (1, 2), ([], [])),
        ("abc", "abc", (2,), ([], [2])),
        ("abc", "abc", (1,), ([], [2])),
        ("aac", "abc", (1, 2), ([2], [])),
    ],
)
def test_only_kernels_that_run_together_are_two_machines(before, after, heard, expected):
    def listing(boot_ids, heard):
        return [
            a_store(at)._replace(labels={"host": label}, boot_id=boot_id, host_name="vm", heard_at_s=1 + (at in heard))
            for at, (label, boot_id) in enumerate(zip(("vm", "vm@h2", "x"), boot_ids, strict=True), 1)
        ]

    drained = {"host": "vm", "stores": [1]}
    assert machine._stores_by_kernel(listing(before, ()), listing(after, heard), drained) == expected


async def test_no_drain_begins_that_would_leave_a_store_on_the_machine(monkeypatch):
    stores = [a_store(at)._replace(boot_id=boot_id) for at, boot_id in ((11, "a"), (12, "a"), (21, "a"), (31, "b"))]
    monkeypatch.setattr(Pd, "stores", lambda *_, **__: stores)
    async with serving(machines()) as served:
        ran = await served.run("machine drain H1 --no-wait")
        assert (ran.code, "store 21 too" in ran.err) == (1, True)
        assert "draining" not in (await served.done("machine")).out
        del stores[2]
        assert not (await served.done("machine drain h1 --no-wait")).err
