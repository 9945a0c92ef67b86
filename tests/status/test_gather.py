"""From PD's pages to facts; and the command against a PD in this process."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from flaredb.cli.main import main
from flaredb.local.ports import PortPicker
from flaredb.server.pd.pages.roll_call import RollCallPages
from flaredb.status.facts import Move, RegionFacts
from flaredb.status.gather import ended_ages, gather, region_of, store_of, unowned_keys
from flaredb.status.pd_answers import (
    Store,
    decode_region,
    decode_store,
)
from flaredb.status.pd_http import NO_ROLL_CALL, Pd, PdRefused
from flaredb.status.store_pages import ask_store, ask_stores, is_own_host, status_addresses
from flaredb.status.verdict import judge
from tests.cli.rig import run as run_command
from tests.server.order_rig import OrderRig, running_rig
from tests.server.pd_rig import running_pd

NOW_S = 1_700_000_000.0
MOVE = {
    "region_id": 2,
    "desc": "balance-region",
    "brief": "mv peer: store [1] to [4]",
    "kind": "region",
    "steps": ["add learner peer 9 on store 4", "promote learner peer 9 on store 4 to voter"],
    "current_step": 1,
    "stalled_seconds": 0,
}
NO_BACKUPS = {
    **dict.fromkeys(("place", "error", "log_error", "forked_place"), ""),
    **dict.fromkeys(("newest_at", "next_at", "running_since", "window_seconds", "saved_until", "log_lacks_base"), 0),
    "restores": [],
}
NOTHING_TO_TELL = {
    "/roll-call": {"stores": [], "members": []},
    "/clocks": {"time": NOW_S, "wrong": [], "timestamps_ahead_seconds": 0},
    "/backups": NO_BACKUPS,
    "/holds": [],
    "/stores/damage": [],
    "/rights/conflicts": [],
    "/gc/safepoint": {"service_gc_safe_points": []},
}


def ended(kind: str, at: str, status: str) -> dict[str, Any]:
    return MOVE | {"kind": kind, "finish_time": f"{at}Z", "status": status}


class CannedPd(Pd):
    """Answers from a table."""

    def __init__(self, pages: dict[str, Any]) -> None:
        super().__init__("127.0.0.1:2379")
        self.pages = NOTHING_TO_TELL | pages

    def now_s(self) -> float:
        return NOW_S

    def get(self, path: str) -> Any:
        name = path.partition("?")[0]
        if name not in self.pages:
            raise PdRefused(404, f"this PD does not offer {name}")
        return self.pages[name]


def a_store(store_id: int, status_address: str = "", **more: Any) -> Store:
    meta = {"id": store_id, "address": f"h{store_id}:20160", "state_name": "Up", "status_address": status_address}
    heard = {"last_heartbeat": int((NOW_S - 7) * 1e9)}
    return decode_store(
        {"store": {**meta, **heard, **more}, "status": {"capacity": "931.5GiB", "available": "93.15GiB"}}
    )


def canned_pd(stores: list[Store]) -> CannedPd:
    """Three members p1 to p3, and region 9 on the stores 1 to 3, of which the first leads."""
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
    pd.stores = lambda: [*stores]
    return pd


def test_facts_of_a_cluster() -> None:
    facts = gather(
        CannedPd(
            {
                "/stores": {"stores": [a_store(4, version="6.5.0").raw, a_store(1).raw]},
                "/regions": {"regions": [{"id": 2, "peers": [{"id": 9, "store_id": 4, "role_name": "Voter"}]}]},
                "/operators": [MOVE],
                "/operators/records": [ended("replica,region", "2023-11-14 22:13:08", "SUCCESS")],
                "/config/schedule": {"max-store-down-time": "1h30m", "halt-scheduling": "true"},
                "/config/replicate": {"max-replicas": 5},
                "/cluster/status": {"is_initialized": True},
                "/health": [],
            }
        )
    )
    assert [store.id for store in facts.stores] == [1, 4]
    assert facts.stores[1].silent_s == pytest.approx(7.0)
    assert facts.stores[1].capacity_bytes == pytest.approx(931.5 * 1024**3)
    assert facts.regions == (RegionFacts(2, (4,)),)
    assert facts.moves == (
        Move(
            2,
            "balance-region",
            "mv peer: store [1] to [4]",
            1,
            2,
            "promote learner peer 9 on store 4 to voter",
            "region",
        ),
    )
    assert facts.ended_s_ago == (12.0,)
    assert (facts.replicas_wanted, facts.replace_after_s, facts.halted) == (5, 5400.0, True)


def test_a_store_without_a_state_is_not_taken_for_up() -> None:
    with pytest.raises(PdRefused, match=r"/stores has an unknown form.*state_name"):
        CannedPd({"/stores": {"stores": [{"store": {"id": 1}}]}}).stores()


ENDED = [
    ("a replica was re-created", ended("replica,region", "2023-11-14 22:13:19", "SUCCESS"), [1.0]),
    ("a region was moved for balance", ended("region", "2023-11-14 22:13:10", "SUCCESS"), [10.0]),
    ("a leader moved: no data did", ended("leader", "2023-11-14 22:13:10", "SUCCESS"), []),
    ("a region was split", ended("admin,split", "2023-11-14 22:13:10", "SUCCESS"), []),
    ("a move that failed", ended("region", "2023-11-14 22:13:10", "TIMEOUT"), []),
]


@pytest.mark.parametrize(("case", "operator", "ages"), ENDED, ids=[row[0] for row in ENDED])
def test_moves_that_ended_well(case: str, operator: dict[str, Any], ages: list[float]) -> None:
    assert list(ended_ages([operator], NOW_S)) == ages


def peer(store_id: int, role: str = "Voter") -> dict[str, Any]:
    return {"id": store_id * 10, "store_id": store_id, "role_name": role}


REGIONS = [
    ("at rest", [peer(1), peer(2), peer(3)], RegionFacts(7, (1, 2, 3))),
    ("with a learner", [peer(1), peer(4, "Learner")], RegionFacts(7, (1,), learners=(4,))),
    (
        "between two sets of members",
        [peer(1), peer(2), peer(3, "DemotingVoter"), peer(4, "IncomingVoter")],
        RegionFacts(7, (1, 2, 4), voters_before=(1, 2, 3)),
    ),
]


@pytest.mark.parametrize(("case", "peers", "facts"), REGIONS, ids=[row[0] for row in REGIONS])
def test_members_of_a_region(case: str, peers: list[dict[str, Any]], facts: RegionFacts) -> None:
    assert region_of(decode_region({"id": 7, "peers": peers})) == facts


def test_trouble_of_a_region() -> None:
    found = region_of(
        decode_region(
            {
                "id": 7,
                "peers": [peer(1), peer(2)],
                "leader": peer(1),
                "down_peers": [{"down_seconds": 9, "peer": peer(2)}],
                "pending_peers": [peer(2)],
            }
        )
    )
    assert (found.leader, found.down, found.pending) == (1, frozenset({2}), frozenset({2}))


@pytest.mark.parametrize(
    ("first", "later", "lagging"),
    [
        pytest.param([], None, set(), id="no lag, so no second look"),
        pytest.param([peer(4, "Learner")], None, {4}, id="only a learner"),
        pytest.param([peer(2), peer(3)], {}, set(), id="a new leader hears its followers"),
        pytest.param([peer(2), peer(3)], {"pending_peers": [peer(3)]}, {3}, id="one lag lasts"),
        pytest.param([peer(2)], {"leader": peer(2), "pending_peers": [peer(1), peer(3)]}, set(), id="the next leader"),
        pytest.param([peer(2)], {"epoch": {"conf_ver": 9}, "pending_peers": [peer(2)]}, {2}, id="other members"),
        pytest.param([peer(2)], {"id": 8, "pending_peers": [peer(3)]}, set(), id="merged"),
    ],
)
def test_a_lag_counts_unless_a_later_report_ends_it(monkeypatch, first, later, lagging):
    region = {"id": 7, "peers": [peer(1), peer(2), peer(3), peer(4, "Learner")], "leader": peer(1)}
    pd = CannedPd(
        {
            "/stores": {"stores": []},
            "/regions": {"regions": [region | {"pending_peers": first}]},
            "/operators": [MOVE],
            "/operators/records": [],
            "/config/schedule": {"max-store-down-time": "30m"},
            "/config/replicate": {"max-replicas": 3},
            "/cluster/status": {"is_initialized": True},
            "/health": [],
        }
    )

    def sleep(_seconds):
        assert later is not None
        pd.pages["/regions"] = {"regions": [region | later]}

    monkeypatch.setattr("flaredb.status.gather.time", SimpleNamespace(sleep=sleep))
    facts = gather(pd)
    assert [each.pending for each in facts.regions] == [lagging]


def test_a_replica_that_its_store_does_not_have_is_down() -> None:
    """PD repeats what the leader said before all replicas were lost."""
    told = {"id": 7, "peers": [peer(1), peer(2), peer(3)], "leader": peer(1)}
    assert region_of(decode_region(told), lacking=[1]).down == {1}


def bounds(*pairs: tuple[bytes, bytes]) -> list[dict[str, str]]:
    return [{"start_key": start.hex().upper(), "end_key": end.hex().upper()} for start, end in pairs]


@pytest.mark.parametrize(
    ("regions", "unowned"),
    [
        (bounds((b"", b"")), ""),
        (bounds((b"m", b""), (b"", b"m")), ""),
        (bounds((b"", b"c"), (b"m", b"")), "from raw 'c' to raw 'm'"),
        (bounds((b"c", b"")), "from -inf to raw 'c'"),
        (bounds((b"", b"c"), (b"c", b"m")), "from raw 'm' on"),
        ([{"id": 7}], ""),
        ([], ""),
    ],
)
def test_keys_without_a_region(regions: list[dict[str, str]], unowned: str) -> None:
    assert unowned_keys(decode_region({"id": 7, **item}) for item in regions) == unowned


def test_store_that_was_never_heard() -> None:
    item = a_store(1, last_heartbeat=0)
    assert store_of(item, {}, NOW_S).silent_s > 1e8
    assert not store_of(item, {}, NOW_S).was_heard


def test_loopback_addresses_are_asked_on_that_machine_only() -> None:
    listed = [a_store(1, "127.0.0.1:20180"), a_store(2, "h2:20180"), a_store(3)]
    assert status_addresses(listed, ("10.0.0.1",)) == {2: "h2:20180"}
    assert status_addresses(listed, ("localhost",)) == {1: "127.0.0.1:20180", 2: "h2:20180"}


class StorePages(BaseHTTPRequestHandler):
    """Answers /together once two ask for it."""

    both = threading.Barrier(2, timeout=30)

    def do_GET(self) -> None:
        if self.path == "/together":
            self.both.wait()
        self.send_response(200 if self.path in ("/status", "/together") else 404)
        self.end_headers()
        self.wfile.write(b"fine")

    def log_message(self, format: str, *args: object) -> None:
        pass


@pytest.fixture
def store_address() -> Iterator[str]:
    server = ThreadingHTTPServer(("127.0.0.1", 0), StorePages)
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield f"127.0.0.1:{server.server_port}"
    server.shutdown()
    thread.join()
    server.server_close()


def test_stores_are_asked_side_by_side(store_address: str) -> None:
    pages = ask_stores({1: store_address, 2: store_address}, "/together", timeout_s=30)
    assert [(pages[number].text, pages[number].answered) for number in (1, 2)] == [("fine", True)] * 2
    assert min(pages[1].at_s, pages[2].at_s) > 0
    assert ask_stores({}, "/status") == {}


def test_stores_that_do_not_answer() -> None:
    with socket.socket() as mute:
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        silent = f"127.0.0.1:{mute.getsockname()[1]}"
        gone = f"127.0.0.1:{PortPicker().pick()}"
        pages = ask_stores({2: gone, 3: silent}, "/status", timeout_s=0.2)
    assert pages[2].why == "nothing is listening there"
    assert pages[3].why == "no answer within 0.2 s"


def test_other_answers_are_none(store_address: str) -> None:
    assert ask_store(store_address, "/ready", timeout_s=30).why == "answers 404 to /ready"
    assert ask_store("nonsense", "/ready").why == '"nonsense" is not an address'


def test_own_host() -> None:
    assert is_own_host("127.0.0.1")
    assert is_own_host("localhost")
    assert not is_own_host("192.0.2.1")
    assert not is_own_host("no-such-host.invalid")


# ---------------------------------------------------------------- the command


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[OrderRig]:
    async with running_rig(tmp_path) as running:
        yield running


def run(*arguments: str) -> tuple[int, str, str]:
    out, err = io.StringIO(), io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err), pytest.raises(SystemExit) as ended:
        main(["status", *arguments])
    assert isinstance(ended.value.code, int)
    return ended.value.code, out.getvalue(), err.getvalue()


async def test_command_against_pd(rig: OrderRig) -> None:
    at = ("-u", f"127.0.0.1:{rig.pd.port}")
    code, out, err = await asyncio.to_thread(run, *at, "-o", "json")
    answer = json.loads(out)
    assert (code, err, answer["verdict"]) == (1, "", "degraded")
    assert answer["survives"]["store_failures"] == 0
    assert answer["regions"]["all"] == 2
    code, out, _ = await asyncio.to_thread(run, *at, "-o", "table")
    assert out.startswith(answer["sentence"] + "\n")
    assert "\nstore  address" in out
    code, out, _ = await asyncio.to_thread(run, *at)
    assert out.splitlines()[:2] == ["verdict\tdegraded", f"sentence\t{answer['sentence']}"]


async def test_a_cluster_before_its_first_store(tmp_path: Path) -> None:
    async with running_pd(tmp_path) as pd:
        code, out, err = await asyncio.to_thread(run, "-u", f"127.0.0.1:{pd.port}", "-o", "table")
    assert (code, err) == (2, "")
    assert out.startswith("Unavailable: the cluster has no regions yet; it waits for the first store.\n")


def test_pd_that_does_not_answer() -> None:
    code, out, err = run("-u", f"127.0.0.1:{PortPicker().pick()}", "-o", "table")
    assert (code, err) == (2, "")
    assert out.startswith("Unknown: PD does not answer at 127.0.0.1:")


@pytest.mark.parametrize("command", ["status", "top --once", "doctor"])
async def test_a_pd_without_roll_calls_is_named_as_the_cause(tmp_path, monkeypatch, command):
    """TiKV's PD lacks that page."""
    monkeypatch.setattr(RollCallPages, "routes", lambda _: ())
    async with running_rig(tmp_path) as rig:
        ran = await asyncio.to_thread(run_command, *command.split(), "--pd", f"127.0.0.1:{rig.pd.port}")
    assert ran.code
    assert NO_ROLL_CALL in " ".join(ran.out.split())


def test_watching_in_a_pipe_tells_changes_only(monkeypatch: pytest.MonkeyPatch) -> None:
    looks: list[float] = []

    def pause(seconds: float) -> None:
        looks.append(seconds)
        if len(looks) == 3:
            raise KeyboardInterrupt

    monkeypatch.setattr("flaredb.local.waiting.pause", pause)
    code, out, _ = run("-u", f"127.0.0.1:{PortPicker().pick()}", "--watch")
    assert (code, len(looks)) == (130, 3)
    (line,) = out.splitlines()
    assert line.partition("\t")[2].startswith("Unknown: PD does not answer")


def test_wrong_use_is_told_before_anybody_is_asked() -> None:
    code, out, err = run("-u", "https://pd")
    assert (code, out) == (2, "")
    assert "https needs certificates" in err


@pytest.mark.parametrize(("is_full", "point", "is_named"), [(True, 7, True), (True, 8, False), (False, 7, False)])
def test_what_keeps_deleted_data_on_a_full_disk_is_named(is_full, point, is_named):
    store = a_store(1).raw
    store["status"]["is_full"] = is_full
    points = [{"service_id": "gc_worker", "safe_point": 7}, {"service_id": "flaredb-client-1", "safe_point": point}]
    pages = {
        "/stores": {"stores": [store]},
        "/regions": {"regions": [{"id": 2, "peers": [{"id": 9, "store_id": 1}]}]},
        "/operators": [],
        "/operators/records": [],
        "/config/schedule": {"max-store-down-time": "30m"},
        "/config/replicate": {"max-replicas": 1},
        "/cluster/status": {"is_initialized": True},
        "/health": [],
        "/gc/safepoint": {"service_gc_safe_points": points},
    }
    notes = " ".join(judge(gather(CannedPd(pages))).notes)
    assert ("while flaredb-client-1 needs old versions" in notes) == is_named


@pytest.mark.parametrize(
    ("available", "capacity", "percent"), [("7.5GiB", "7.8GiB", 96), ("1.001TiB", "1.819TiB", 55), ("", "1.1KiB", 0)]
)
def test_the_sizes_of_a_disk_keep_their_fractions(available: str, capacity: str, percent: int) -> None:
    status = {"available": available, "capacity": capacity}
    store = decode_store({"store": {"id": 1, "state_name": "Up"}, "status": status})
    assert round(100 * store.available_bytes / store.capacity_bytes) == percent
