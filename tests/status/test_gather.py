"""From PD's record to a verdict; and the command against a PD in this process."""

import asyncio
import contextlib
import io
import json
import socket
import threading
from collections.abc import AsyncIterator, Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace

import pytest

from flaredb.cli.main import main
from flaredb.local.ports import PortPicker
from flaredb.server.pd.console.pages import ConsolePages
from flaredb.server.pd.pages.facts import FactsPages
from flaredb.status.facts import StoreFacts
from flaredb.status.gather import gather
from flaredb.status.last_release import NO_HEALTH
from flaredb.status.pd_answers import decode_store
from flaredb.status.pd_http import NO_FACTS, PdRefused
from flaredb.status.store_pages import ask_store, ask_stores, is_own_host, status_addresses
from tests.cli.rig import run as run_command
from tests.server.order_rig import OrderRig, running_rig
from tests.server.pd_rig import running_pd
from tests.status.cluster_facts import CannedPd, cluster, region, store


@pytest.mark.parametrize(
    ("first", "later", "lagging"),
    [
        pytest.param([], None, set(), id="no lag, so no second look"),
        pytest.param([4], None, {4}, id="only a learner"),
        pytest.param([2, 3], {}, set(), id="a new leader hears its followers"),
        pytest.param([2, 3], {"pending": frozenset({3})}, {3}, id="one lag lasts"),
        pytest.param([2], {"leader": 2, "pending": frozenset({1, 3})}, set(), id="the next leader"),
        pytest.param([2], {"learners": (), "pending": frozenset({2})}, {2}, id="other members"),
        pytest.param([2], {"id": 8, "pending": frozenset({3})}, set(), id="merged"),
    ],
)
def test_a_lag_counts_unless_a_later_report_ends_it(monkeypatch, first, later, lagging):
    sound = region(7, 1, 2, 3, learners=(4,))
    pd = CannedPd(cluster(regions=(replace(sound, pending=frozenset(first)),)))

    def sleep(_seconds):
        assert later is not None
        pd.serve(cluster(regions=(replace(sound, **later),)))

    monkeypatch.setattr("flaredb.status.gather.time", SimpleNamespace(sleep=sleep))
    assert [each.pending for each in gather(pd).regions] == [lagging]


def test_a_store_without_a_state_is_not_taken_for_up() -> None:
    with pytest.raises(PdRefused, match=r"/stores has an unknown form.*state_name"):
        CannedPd(pages={"/stores": {"stores": [{"store": {"id": 1}}]}}).stores()


def test_a_record_may_have_new_fields_but_no_wrong_ones() -> None:
    record = {"stores": [{"id": 1, "colour": "red"}], "regions": [], "weather": 3}
    assert CannedPd(pages={"/facts": record}).facts().stores == (StoreFacts(1),)
    with pytest.raises(PdRefused, match=r"/facts.* has an unknown form.*stores\[0\].id"):
        CannedPd(pages={"/facts": record | {"stores": [{"id": "one"}]}}).facts()


def test_loopback_addresses_are_asked_on_that_machine_only() -> None:
    listed = [store(1, status_address="127.0.0.1:20180"), store(2, status_address="h2:20180"), store(3)]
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


@pytest.mark.parametrize(("command", "said"), [("status", NO_HEALTH), ("doctor", NO_HEALTH), ("top --once", NO_FACTS)])
async def test_a_pd_without_a_record_of_health_is_named_as_the_cause(tmp_path, monkeypatch, command, said):
    """TiKV's PD lacks these pages."""
    monkeypatch.setattr(FactsPages, "routes", lambda _: ())
    monkeypatch.setattr(ConsolePages, "routes", lambda _: ())
    async with running_rig(tmp_path) as rig:
        ran = await asyncio.to_thread(run_command, *command.split(), "--pd", f"127.0.0.1:{rig.pd.port}")
    assert ran.code
    assert said in " ".join(ran.out.split())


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


@pytest.mark.parametrize(
    ("available", "capacity", "percent"), [("7.5GiB", "7.8GiB", 96), ("1.001TiB", "1.819TiB", 55), ("", "1.1KiB", 0)]
)
def test_the_sizes_of_a_disk_keep_their_fractions(available: str, capacity: str, percent: int) -> None:
    status = {"available": available, "capacity": capacity}
    found = decode_store({"store": {"id": 1, "state_name": "Up"}, "status": status})
    assert round(100 * found.available_bytes / found.capacity_bytes) == percent
