"""The command line as processes, on a cluster of processes."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from flaredb import Database
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.integration.cluster import CALM
from tests.patience import HANG_S

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(stores=3, split_keys=["row/5"], config=CALM) as running:
        yield running


def flaredb(cluster: Cluster, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """A command that reads its standard input gets a process of its own."""
    environment = os.environ | {"FLAREDB_URL": cluster.url}
    if not stdin:
        with mock.patch.dict(os.environ, environment):
            ran = run(*arguments)
        return subprocess.CompletedProcess(arguments, ran.code, ran.out, ran.err)
    return subprocess.run(
        [sys.executable, "-m", "flaredb", *arguments],
        capture_output=True,
        text=True,
        env=environment,
        input=stdin,
        timeout=HANG_S,
    )


def done(cluster: Cluster, *arguments: str, stdin: str = "") -> str:
    ran = flaredb(cluster, *arguments, stdin=stdin)
    assert (ran.returncode, ran.stderr) == (0, ""), ran
    return ran.stdout


def test_data_goes_in_and_out_over_regions(cluster: Cluster, tmp_path: Path) -> None:
    rows = "".join(f"row/{number:04d},value {number}\n" for number in range(10_000))
    assert done(cluster, "kv", "import", "-", "--format", "csv", stdin=rows).startswith("imported 10,000 pairs in ")
    assert done(cluster, "kv", "get", "row/4999") == "value 4999\n"
    assert flaredb(cluster, "kv", "get", "row/x").returncode == 3
    assert done(cluster, "kv", "count", "--prefix", "row/") == "10000\n"
    scanned = done(cluster, "kv", "scan", "--prefix", "row/499", "--reverse", "-o", "jsonl").splitlines()
    assert [json.loads(line)["key"] for line in scanned][:2] == ["row/4999", "row/4998"]
    file = tmp_path / "out.csv"
    done(cluster, "kv", "export", str(file))
    assert file.read_text() == "key,value,flaredb_kind,flaredb_expires\n" + rows.replace("\n", ",txn,\n")
    assert done(cluster, "kv", "cas", "row/0000", "value 0", "hex:00") == "OK\n"
    assert done(cluster, "kv", "delete", "--prefix", "row/", "--yes") == "OK\n"
    assert done(cluster, "kv", "count") == "0\n"


def test_a_watch_prints_changes_and_can_go_on(cluster: Cluster) -> None:
    with Database(cluster.connect()) as db, db.watch(prefix=b"watched/", old_values=True) as begun:
        revision = begun.revision
        db.put(b"watched/1", b"a")
        db.delete(b"watched/1")
    watch = ("kv", "watch", "--prefix", "watched/")
    ran = flaredb(cluster, *watch, "--old-values", "--limit", "1", "--after", revision)
    assert (ran.returncode, ran.stdout) == (0, "put\twatched/1\ta\n")
    after = ran.stderr.split()[-1]
    ran = flaredb(cluster, *watch, "--limit", "1", "-o", "json", "--after", after)
    event = json.loads(ran.stdout)
    assert (event["event"], event["key"], event["value"]) == ("deleted", "watched/1", None)
    assert flaredb(cluster, *watch, "--after", "nonsense").returncode == 2


def test_a_shell_tells_of_the_cluster(cluster: Cluster) -> None:
    lines = "put user/1 Ada\nget user/1\nwhere row/1\nregions\nstores\ndelete user/1\n"
    ran = done(cluster, "shell", stdin=lines).splitlines()
    assert ran[:2] == ["OK", "Ada"]
    facts = dict(line.split("\t", 1) for line in ran[2:7])
    assert facts["region"].endswith("[-inf, b'row/5')")
    assert facts["leader"].startswith("store ")
    assert ran[7] == "region\tfrom_key\tto_key\tleader\tstores\tepoch"
    assert len([line for line in ran if "\tUp\t" in line]) == 3


def test_whoever_stops_reading_ends_a_scan(cluster: Cluster) -> None:
    rows = "".join(f"wide/{number:05d},{'x' * 1_000}\n" for number in range(2_000))
    done(cluster, "kv", "import", "-", "--format", "csv", stdin=rows)
    line = f"{sys.executable} -m flaredb kv scan | head -1; echo ${{PIPESTATUS[0]}}"
    ran = subprocess.run(
        ["bash", "-c", line],
        capture_output=True,
        text=True,
        env=os.environ | {"FLAREDB_URL": cluster.url},
        timeout=HANG_S,
    )
    assert (ran.stdout, ran.stderr) == ("key\tvalue\n141\n", "")
    done(cluster, "kv", "delete", "--prefix", "wide/", "--yes")


def test_a_closed_standard_input_is_no_empty_value(cluster: Cluster) -> None:
    done(cluster, "kv", "put", "kept", "value")
    line = f"{sys.executable} -m flaredb kv put kept - --pd {cluster.address} <&-"
    ran = subprocess.run(line, shell=True, capture_output=True, text=True, timeout=HANG_S)
    assert (ran.returncode, ran.stdout) == (2, "")
    assert "standard input is closed" in ran.stderr
    assert done(cluster, "kv", "get", "kept") == "value\n"


def test_keys_of_the_database_are_looked_up_where_they_are_stored(cluster: Cluster) -> None:
    def region(line: str) -> int:
        ran = run(*line.split(), "--pd", cluster.url, "-o", "json")
        assert ran.code == 0, ran
        found = json.loads(ran.out)
        return found.get("region_id") or found.get("id") or found["regions"][0]["id"]

    low, high = "zone/east/1", "zone/east/2"  # encoded, both are above the raw keys
    split = run(
        "ctl", "region", "split", str(region(f"ctl why key {low}")), "--keys", high, "--wait", "-u", cluster.url
    )
    assert split.code == 0, split
    assert wait_until(lambda: region(f"ctl why key {low}") != region(f"ctl why key {high}"), HANG_S)
    for command in ("ctl why key", "ctl region key", "ctl region keys"):
        assert region(f"{command} {low}") == region(f"{command} {high} --data raw") != region(f"{command} {high}")
    where = run("shell", "-u", cluster.url, "-e", f"where {high} -o json")
    assert json.loads(where.out)["region"] == region(f"ctl why key {high}")


def test_the_database_can_be_measured(cluster: Cluster) -> None:
    options = ["--seconds", "0.2", "--warm-up", "0", "--keys", "50", "--concurrency", "2", "--timeout", str(HANG_S)]
    assert json.loads(flaredb(cluster, "bench", "mixed", *options, "-o", "json").stdout)["load"]["data"] == "database"
    with cluster.connect() as raw:
        assert raw.count(prefix=b"flaredb-bench/") == 0
    assert done(cluster, "bench", "clean").startswith("50 keys below")
    assert run("kv", "count", "--prefix", "flaredb-bench/", "-u", cluster.url).out == "0\n"
