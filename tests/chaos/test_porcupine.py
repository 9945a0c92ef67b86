"""Porcupine, a checker from outside the project, judges what the clients of real processes have seen."""

import contextlib
import json
import random
import shutil
import subprocess
from collections import Counter
from functools import partial
from itertools import pairwise
from pathlib import Path
from threading import Lock
from unittest.mock import Mock

import pytest

from flaredb._sync.tables import reads as sync_reads
from flaredb.client.core.steps import Wait
from flaredb.client.core.txn.reads import single_lookups
from flaredb.client.core.txn.shared.read_credit import ReadCredit
from flaredb.local.waiting import wait_until
from flaredb.model.keys import encode_memcomparable
from flaredb.testing import Cluster
from flaredb.txn.commands import MAX_TS, KvBatchGet
from tests.chaos.recorded_calls import KEYS, TABLE_BOUNDS, RecordedCalls, now_us
from tests.chaos.region_changes import RegionChanges
from tests.chaos.workload import Setting, await_progress, summary
from tests.client.direct_rig import direct  # noqa: F401
from tests.integration.moves import insist
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.skipif(not shutil.which("go"), reason="Porcupine needs Go")]

FAILURES = ROOT / "build" / "porcupine"
PUTS = ("put", "put_record")
FAULTS = ("kill", "pause", "isolate", "kill_pd")
PLAN = [
    *((change, None) for change in ("split", "split", "move", "merge", "split")),
    *((change, fault) for fault in FAULTS for change in ("split", "move", "merge")),
]


@pytest.fixture(scope="module")
def check(tmp_path_factory):
    """A function that fails unless Porcupine accepts the calls, and then leaves ``stem``.json and ``stem``.html."""
    program = tmp_path_factory.mktemp("porcupine") / "porcupine"
    build = ["go", "build", "-buildvcs=false", "-o", program, "."]
    subprocess.run(build, cwd=Path(__file__).with_name("porcupine"), check=True, timeout=2 * HANG_S)

    def check(stem, calls, events=()):
        history, picture = stem.with_suffix(".json"), stem.with_suffix(".html")
        stem.parent.mkdir(parents=True, exist_ok=True)
        history.write_text(json.dumps({"calls": calls, "events": events}))
        verdict = subprocess.check_output([program, history, picture], text=True, timeout=HANG_S).strip()
        assert verdict == "Ok", f"Porcupine's verdict is {verdict}: see {picture}"
        history.unlink()

    return check


def disturb(cluster, workload, chance, events):
    """Each kind of change meets each fault. All kinds of calls must succeed during the fault, and after it."""
    changes = RegionChanges(cluster, [*KEYS, *TABLE_BOUNDS], chance)

    @contextlib.contextmanager
    def noted(tag, description):
        events.append(event := {"tag": tag, "description": description, "start": now_us()})
        yield
        event["end"] = now_us()

    def play(fault, leader):
        if fault:
            number = insist(cluster.pd_leader) if fault == "kill_pd" else leader
            with noted("faults", f"{fault} {number}"):
                getattr(cluster, fault)(number)
                try:
                    await_progress([workload], HANG_S)
                finally:
                    cluster.heal()

    await_progress([workload], HANG_S)
    for change, fault in PLAN:
        with noted("regions", change):
            changes.carry_out(getattr(changes, change), partial(play, fault))
        for _ in range(3):
            await_progress([workload], HANG_S)


def with_stale_read(calls, kind):
    """One read of this kind returns a value that an acknowledged put had replaced before the read began."""
    for at, read in enumerate(calls):
        first, *others = read["steps"] or [{}]
        if read["kind"] != kind or read.get("unknown") or not first.get("result"):
            continue
        (key, _), *rows = first["result"]
        puts = [c for c in calls[:at] if c["kind"] in PUTS and not c["unknown"] and c["steps"][0]["key"] == key]
        for old, new in reversed(list(pairwise(puts))):
            if old["ended"] < new["began"] and new["ended"] < read["began"]:
                stale = first | {"result": [[key, old["steps"][0]["value"]], *rows]}
                return [*calls[:at], read | {"steps": [stale, *others]}, *calls[at + 1 :]]
    raise AssertionError(f"no {kind} has read a key after two puts")


@pytest.mark.process
@pytest.mark.parametrize("seed", nightly_after(1, range(1, 6)))
def test_calls_are_strictly_serializable_while_regions_change_and_servers_fail(
    check,
    seed,
    tmp_path,
    capsys,
    monkeypatch,
    direct,  # noqa: F811
):
    monkeypatch.setattr("flaredb.testing.cluster.START_DEADLINE_S", HANG_S)
    monkeypatch.setattr(sync_reads, "are_matches", newest_lists := Mock(wraps=sync_reads.are_matches))
    events = []
    with Cluster(4, pds=3, partitions=True, directory=tmp_path / "cluster") as cluster:
        workload = RecordedCalls(Setting(cluster.url, seed, pace_s=0.02))
        with workload:
            disturb(cluster, workload, random.Random(seed), events)
            workload.finish()
    check(FAILURES / f"seed-{seed}", workload.calls, events)
    assert {"KvGet", "KvBatchGet", "KvScan", "KvPrewrite"} <= {*direct.answered}, "callers have sent these themselves"
    assert newest_lists.called, "lists have been read without a timestamp"
    assert direct.failed, "and have met changes or faults"
    for kind in ("get", "page", "feed", "optimistic"):
        with pytest.raises(AssertionError, match="is Illegal"):
            check(tmp_path / kind, with_stale_read(workload.calls, kind), events)
        assert "kill_pd" in (tmp_path / f"{kind}.html").read_text(encoding="utf-8")
    with capsys.disabled():
        print(
            f"\n  Porcupine accepts {len(workload.calls):,} calls; done/unknown/refused: {summary(workload.outcomes)}"
            f"; direct requests answered: {dict(Counter(direct.answered))}, failed: {dict(Counter(direct.failed))}"
        )


class TableCalls(RecordedCalls):
    KINDS = ("put_record", "put_record", "index_page", "feed", "feed")


@pytest.mark.process
@pytest.mark.parametrize("has_limit", [True, False], ids=["as they are", "without the limit"])
def test_pages_whose_rows_lie_on_other_stores(check, has_limit, tmp_path, monkeypatch):
    """One reader at a time pauses before it asks a store for rows, until the others have made a dozen calls."""
    get, pages, chance, pausing, workloads = single_lookups._Read._get, set(), random.Random(1), Lock(), []

    def late_get(read, *arguments):
        calls = workloads[-1].calls
        if chance.random() < 0.5 and pausing.acquire(blocking=False):
            try:
                before, until_ms = len(calls), read._core.now_ms() + 5_000
                while len(calls) < before + 12 and read._core.now_ms() < until_ms:
                    yield Wait(20)
            finally:
                pausing.release()
        yield from get(read, *arguments)
        if not read._is_refused:
            pages.add(read)

    monkeypatch.setattr(single_lookups._Read, "_get", late_get)
    monkeypatch.setattr(ReadCredit, "may_try", lambda *_: True)
    monkeypatch.setattr("flaredb.testing.cluster.START_DEADLINE_S", HANG_S)
    if not has_limit:
        monkeypatch.setattr(single_lookups, "KvBatchGet", lambda keys, _, **more: KvBatchGet(keys, MAX_TS, **more))

    def run(number):
        bounds = [f"hex:{encode_memcomparable(key).hex()}" for key in TABLE_BOUNDS]
        with Cluster(4, split_keys=bounds[:-1], directory=tmp_path / f"cluster-{number}") as cluster:
            changes, workload = (
                RegionChanges(cluster, TABLE_BOUNDS[-2:], chance),
                TableCalls(Setting(cluster.url, number, pace_s=0.02)),
            )
            workloads.append(workload)
            with workload:
                for change in (changes.move, changes.split, changes.move) if has_limit else (None,):
                    if change:
                        changes.carry_out(change, lambda _: None)
                    wanted = len(pages) + (15 if has_limit else 40)
                    assert wait_until(lambda: len(pages) >= wanted, HANG_S), "pages do without a timestamp"  # noqa: B023
                workload.finish()
        check((FAILURES if has_limit else tmp_path) / "pages", workload.calls)

    if has_limit:
        run(0)
    else:
        with pytest.raises(AssertionError, match="is Illegal"):
            list(map(run, range(10)))


def call(began, ended, *steps, unknown=False):
    return {"began": began, "ended": ended, "steps": steps, "unknown": unknown}


def put(key, value):
    return {"op": "put", "key": key, "value": value}


def get(key, value):
    return {"op": "get", "key": key, "result": [[key, value]] if value else []}


def scan(*rows, **shape):
    return {"op": "scan", "key": 0, "end": len(KEYS), "result": rows, **shape}


BOTH = call(1, 4, put(0, 7), put(1, 7))
UNKNOWN = BOTH | {"unknown": True}
ANOMALIES = {
    # The calls so far, a further call that is right, and one that is wrong.
    "stale read": ([BOTH], call(3, 6, get(0, None)), call(5, 6, get(0, None))),
    "refused write is seen": ([], call(1, 2, get(0, None)), call(1, 2, get(0, 7))),
    "half a transaction": ([BOTH], call(2, 3, scan([0, 7], [1, 7])), call(2, 3, scan([0, 7]))),
    "own write is missed": ([], call(1, 2, put(0, 7), get(0, 7)), call(1, 2, put(0, 7), get(0, None))),
    "write skew": (
        [call(1, 4, get(0, None), put(1, 7))],
        call(2, 3, get(1, 7), put(0, 8)),
        call(2, 3, get(1, None), put(0, 8)),
    ),
    "phantom": ([call(1, 4, scan(), put(1, 7))], call(2, 3, scan([1, 7]), put(0, 8)), call(2, 3, scan(), put(0, 8))),
    "page skips a row": ([BOTH], call(5, 6, scan([1, 7], limit=1, reverse=True)), call(5, 6, scan([1, 7], limit=1))),
    "increment counts twice": (
        [call(1, 2, {"op": "increment", "key": 0}, unknown=True)],
        call(3, 4, get(0, 1)),
        call(3, 4, get(0, 2)),
    ),
    "unknown write is half applied": ([UNKNOWN], call(5, 6, scan()), call(5, 6, scan([1, 7]))),
    "late write disappears": (
        [UNKNOWN, call(5, 6, scan()), call(7, 8, get(0, 7))],
        call(9, 10, get(1, 7)),
        call(9, 10, get(1, None)),
    ),
    "unknown commit ignores a conflict": (
        [BOTH, call(5, 6, get(0, None), put(1, 8), unknown=True)],
        call(7, 8, get(1, 7)),
        call(7, 8, get(1, 8)),
    ),
}


@pytest.mark.parametrize("name", ANOMALIES)
def test_an_anomaly_is_refused_and_leaves_a_picture(check, name, tmp_path):
    calls, right, wrong = ANOMALIES[name]
    check(tmp_path / "right", [*calls, right])
    with pytest.raises(AssertionError, match=r"is Illegal: see .*wrong\.html"):
        check(tmp_path / "wrong", [*calls, wrong])
    assert sorted(file.name for file in tmp_path.iterdir()) == ["wrong.html", "wrong.json"]
