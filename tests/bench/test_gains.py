"""``bench ab --off``: every optimisation has a workload and a published row, and its switch works."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest
from bench.ab import ab, gains, timed
from bench.ab.switches import source_without
from bench.ab.timed_calls import LOADS
from bench.ab.virtual import virtual_cluster
from bench.ab.workloads import calls, get, transfer
from bench.harness.flare_cluster import FlareCluster

from flaredb.sim.optimisations import OPTIMISATIONS
from tests.marks import soak_except
from tests.sim.test_optimisations import DRAWN, used  # noqa: F401 - a fixture

ON_REAL_STORES = ("bulk_loads",)
"""Their figures depend on the machine, so they are not judged."""


def cells(line: str) -> list[str]:
    return [cell.strip(" `") for cell in line.strip("|").split("|")]


def test_every_switch_has_a_workload_and_a_published_gain() -> None:
    assert {*gains.TIMED, *gains.GAINS} == OPTIMISATIONS.keys()
    only_timed = {name: cases for name, cases in gains.TIMED.items() if name not in gains.GAINS}
    page = (Path(__file__).parents[2] / "bench/README.md").read_text(encoding="utf-8")
    section = page.split("\n## Optimisations\n")[1].split("\n## ")[0]
    rows = [cells(line) for line in section.splitlines() if line.startswith("| `")]
    timed_rows, rows = rows[: -len(gains.GAINS)], rows[-len(gains.GAINS) :]
    assert [row[:3] for row in timed_rows] == [
        [name, LOADS[load].title, str(delay_ms)] for name, cases in only_timed.items() for load, delay_ms in cases
    ]
    gaining = {row[0] for row in timed_rows if float(row[-1].split("(")[1].split()[0]) > 1}
    assert only_timed.keys() - gaining <= {"read_cache"}  # prefetched_keys needs it
    assert [row[:3] for row in rows] == [
        [name, workload.title, figures.replace(",", " /")] for name, (workload, figures) in gains.GAINS.items()
    ]
    assert [row for row in rows if not shows_gain(row)] == []


def shows_gain(row: list[str]) -> bool:
    on, off = (float(cell.split()[0].replace(",", "")) for cell in row[3:])
    return on < off


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("--off lease_reads,leases", "unknown name 'leases'; choose from each, steady_proposals"),
        ("--off=", "unknown name ''"),
        ("--works put2", "unknown name 'put2'; choose from put256"),
        ("--off each,lists", "takes no other name"),
        ("--off lists --before src", "needs --works"),
    ],
)
def test_bad_options_are_refused(words: str, error: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        ab.main(words.split())
    assert error in capsys.readouterr().err


@pytest.mark.thorough
def test_a_workload_uses_none_that_is_off(used: set[str]) -> None:  # noqa: F811
    calls(transfer, OPTIMISATIONS, 1, total=6, keys=4, regions=2, clients=3)
    assert not used
    calls(transfer, (), 1, total=6, keys=4, regions=2, clients=3)
    assert used >= {"steady_appends", "lease_reads", "async_commit"}  # a patch, a store's setting, a client's option


def test_only_the_requests_of_the_measured_calls_count() -> None:
    assert [calls(get, off, 1, total=4)["requests"] for off in ((), ["single_gets"])] == [1, 2]


@pytest.mark.parametrize(("slower", "is_gain"), [(13, True), (14, False)])
def test_a_gain_needs_more_faster_rounds_than_chance_gives(slower: int, is_gain: bool) -> None:
    """Of 40 tosses of a coin, at most 13 are heads with a probability of 1.9%, and at most 14 with one of 4.0%."""
    on = [timed.Round(4 if number < slower else 1, []) for number in range(40)]
    assert timed.speed_up(on, [timed.Round(2, [])] * 40) == (2, 2 if is_gain else 0.5, 2)


@pytest.mark.thorough
@pytest.mark.parametrize("name", [name for name in OPTIMISATIONS if name not in DRAWN])
def test_switches_that_no_seed_draws_work_too(name: str, used: set[str]) -> None:  # noqa: F811
    load = LOADS[gains.TIMED[name][0][0]]
    for off in ([name], []):
        with virtual_cluster(off, 1, load.bounds) as cluster:
            cluster.run([load.prepare(cluster.open(), cluster.rng) for _ in range(load.clients)], 80 // load.clients)
        assert (name in used) == (not off)


@pytest.mark.thorough
@pytest.mark.parametrize("off", [(), tuple(OPTIMISATIONS)], ids=["on", "off"])
def test_real_stores_and_clients_follow_the_switches(off: tuple[str, ...], tmp_path: Path) -> None:
    source = source_without(off, tmp_path / "source")
    program = "import flaredb, sys\nwith flaredb.open(sys.argv[1], timeout=60) as db: db.put(b'a', b'1'); db.get(b'a')"
    with FlareCluster(source=source, stores=1) as cluster:
        environment = os.environ | {"PYTHONPATH": str(source)}
        subprocess.run([sys.executable, "-P", "-c", program, cluster.url], env=environment, check=True, timeout=100)
        with urlopen(f"http://{cluster.stores[0].ports.status_address}/metrics", timeout=60) as page:
            counted = {line.split()[0] for line in page.read().decode().splitlines() if not line.endswith(" 0")}
    assert ('flaredb_reads_total{by="lease"}' in counted) == (not off)
    assert ('tikv_grpc_msg_duration_seconds_count{type="kv_commit"}' in counted) == bool(off)


@pytest.mark.nightly
@pytest.mark.parametrize("load", soak_except({"puts"}, LOADS))
def test_every_timed_call_crosses_the_delayed_link(load: str) -> None:
    for (only,) in timed.measure(load, tuple(gains.TIMED), delay_ms=30, seed=1, rounds=1):
        assert len(only.calls_ms) == LOADS[load].calls * LOADS[load].clients
        assert min(only.calls_ms) >= 30


@pytest.mark.nightly
@pytest.mark.parametrize("name", soak_except(gains.GAINS.keys(), gains.GAINS))
def test_each_still_gains(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    ab.main(["--off", name, "--rounds", "1"])
    row = cells(capsys.readouterr().out.splitlines()[-1])
    assert name in ON_REAL_STORES or shows_gain(row), row
