"""``bench ab --off``: every optimisation has a workload and a published row, and its switch works."""

import os
import re
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import pytest
from bench.ab import ab, gains, timed
from bench.ab.switches import source_without
from bench.ab.timed_calls import LOADS
from bench.harness.flare_cluster import FlareCluster

from flaredb.sim.optimisations import OPTIMISATIONS
from tests.marks import soak_except


def cells(line: str) -> list[str]:
    return [cell.strip(" `") for cell in line.strip("|").split("|")]


def test_every_switch_has_a_workload_and_a_published_gain_or_is_named_below_the_table() -> None:
    assert gains.GAINS.keys() == OPTIMISATIONS.keys()
    page = (Path(__file__).parents[2] / "bench/README.md").read_text(encoding="utf-8")
    lines = page.split("\n## Optimisations\n")[1].split("\n## ")[0].splitlines()
    gaining = set()
    for names, workload, *figures in (cells(line) for line in lines if line.startswith("| `")):
        for name in names.split(","):
            assert workload in [gains.title(*case) for case in gains.GAINS[name]]
            if any(map(is_gain, filter(None, figures))):
                gaining.add(name)
    listed = re.findall(r"`(\w+)`", "".join(line for line in lines if line.startswith("- ")))
    assert OPTIMISATIONS.keys() - gaining == OPTIMISATIONS.keys() & listed


def is_gain(cell: str) -> bool:
    """By the rule in docs/design/cores.md."""
    ratio, lowest, _ = map(float, re.findall(r"[\d.]+", cell))
    return ratio >= 1.05 and lowest > 1


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("--off lease_reads,leases", "unknown name 'leases'; choose from each, "),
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


@pytest.mark.parametrize(("slower", "gains_time"), [(13, True), (14, False)])
def test_a_gain_needs_more_faster_rounds_than_chance_gives(slower: int, gains_time: bool) -> None:
    """Of 40 tosses of a coin, at most 13 are heads with a probability of 1.9%, and at most 14 with one of 4.0%."""
    on = [timed.Round(4 if number < slower else 1, 0, []) for number in range(40)]
    assert timed.ratio([timed.Round(2, 0, [])] * 40, on, "seconds") == (2, 2 if gains_time else 0.5, 2)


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
    for (only,) in timed.measure(load, [(), tuple(gains.GAINS)], delay_ms=30, seed=1, rounds=1):
        assert len(only.calls_ms) == LOADS[load].calls * LOADS[load].clients
        assert min(only.calls_ms) >= 30
