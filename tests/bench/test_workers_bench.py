"""The measurement against other databases, run tiny so that it cannot rot; no figure is judged."""

import re
from importlib.util import find_spec
from unittest.mock import Mock

import pytest
from bench.applications import workers
from bench.harness import postgres_cluster

from tests.bench.peers import installed_peers


def test_a_round_lasts_until_its_last_call_has_returned():
    results = [{"moments": [10, 11, 12], "cpu_s": 1}, {"moments": [11, 15], "cpu_s": 2}]
    assert workers.figures_of(results, 1000) == {"rate": 600, "median_ms": 1000, "max_ms": 4000, "cpu_us": 1000}


def test_the_first_ratio_is_to_the_first_side_and_the_last_is_that_of_flaredb(capsys):
    sides = []
    for name, rate in {"PostgreSQL": 400, "MongoDB": 50, "FlareDB": 100}.items():
        sides.append(Mock(run=Mock(return_value={"rate": rate, "median_ms": 1, "max_ms": 1, "cpu_us": 1})))
        sides[-1].name = name
    workers.compare("get", sides, 1, 1, sides[-1])
    ratios = [re.findall(r"(\S+) \(", line) for line in capsys.readouterr().out.splitlines()]
    assert ratios == [["0.25"], ["0.12", "2.00"], ["0.25"]]


@pytest.mark.parametrize(
    ("option", "text"), [("--postgres", "initdb"), ("--mongodb", "mongos"), ("--before", "the package flaredb")]
)
def test_a_wrong_directory_is_not_replaced_by_a_default(capsys, tmp_path, option, text):
    with pytest.raises(SystemExit):
        workers.main([option, str(tmp_path)])
    assert text in capsys.readouterr().err


@pytest.mark.process
@pytest.mark.nightly
def test_every_work_has_a_ratio(capsys):
    if not postgres_cluster.postgres_directory() or not find_spec("psycopg"):
        pytest.skip("needs PostgreSQL and psycopg")
    peers = installed_peers()
    workers.main(["--processes=2", "--rounds=1", "--seconds=0.05", f"--before={workers.SOURCE}", *peers.values()])
    rows = [line.replace(",", "").split()[:2] for line in capsys.readouterr().out.splitlines() if " to " in line]
    expected = []
    for work in workers.WORKS:
        able = [side for side in ("PostgreSQL", *peers) if side != "etcd" or work in workers.ETCD_WORKS]
        sides = ["FlareDB", "FlareDB", *able, "before", "before"] if work in workers.IN_REGIONS else None
        expected += [[work, side] for side in sides or (*able, "FlareDB", "before")]
    assert rows == expected
