"""Real processes with TLS over slow links. Bytes, elections and rows are judged, and no time."""

import subprocess
import sys

import pytest
from bench.faults.network_links import UNAVAILABLE
from bench.harness.machine import ROOT

from flaredb.model.limits import MIB
from flaredb.wire.peers.messages import PROBE_BYTES_MAX
from tests.patience import HANG_S

pytestmark = pytest.mark.process


def transfers(options: str) -> list[dict[str, str]]:
    """The rows of the last table. The measurement has a process of its own, because it leaves the machine's network."""
    command = [sys.executable, "-m", "bench", "network", "--tls", "--tick-ms", "300", *options.split()]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=2 * HANG_S)
    if UNAVAILABLE in done.stderr:
        pytest.skip(done.stderr)
    assert done.returncode == 0, done.stderr
    print(done.stdout, done.stderr)
    names, _, *rows = (line.strip("| ").split(" | ") for line in done.stdout.split("\n\n")[-1].splitlines())
    return [dict(zip(names, row, strict=True)) for row in rows]


@pytest.mark.nightly
def test_a_value_that_travels_for_two_election_timeouts_is_sent_once_and_causes_no_election() -> None:
    put, get = transfers("--no-etcd --parts put get --mib 8 --mbit 10 --round-trip-ms 40")
    for row in (put, get):
        assert (row["elections"], row["failed calls"], row["wrong rows"]) == ("0", "0", "0")
        assert 1 <= float(row["copies"]) <= 1.2
    probes_max = 1 + float(put["seconds"]) // 9  # they are at least four election timeouts apart
    assert float(put["between followers, MiB"]) <= 1.2 * probes_max * PROBE_BYTES_MAX / MIB


@pytest.mark.nightly
def test_every_part_runs() -> None:
    rows = transfers("--parts calls put get scan catch-up move --mib 0.5 --region-mib 4 --round-trip-ms 10")
    assert {row["transfer"].partition(",")[0] for row in rows} == {"put", "get", "scan", "catch-up", "move"}
    assert {row["wrong rows"] for row in rows} == {"0", "-"}
