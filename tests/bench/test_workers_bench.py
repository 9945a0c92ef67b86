"""The measurement against PostgreSQL, run tiny so that it cannot rot; no figure is judged."""

from importlib.util import find_spec

import pytest
from bench.applications import workers
from bench.harness import postgres_cluster


def test_a_round_lasts_until_its_last_call_has_returned():
    results = [{"moments": [10, 11, 12], "cpu_s": 1}, {"moments": [11, 15], "cpu_s": 2}]
    assert workers.figures_of(results, 1000) == {"rate": 600, "median_ms": 1000, "max_ms": 4000, "cpu_us": 1000}


@pytest.mark.parametrize(("option", "text"), [("--postgres", "initdb"), ("--before", "the package flaredb")])
def test_a_wrong_directory_is_not_replaced_by_a_default(capsys, tmp_path, option, text):
    with pytest.raises(SystemExit):
        workers.main([option, str(tmp_path)])
    assert text in capsys.readouterr().err


@pytest.mark.process
@pytest.mark.nightly
def test_every_work_has_a_ratio(capsys):
    if not postgres_cluster.postgres_directory() or not find_spec("psycopg"):
        pytest.skip("needs PostgreSQL and psycopg")
    workers.main(["--processes", "2", "--rounds", "1", "--seconds", "0.05", "--before", str(workers.SOURCE)])
    rows = [line.replace(",", "").split()[:2] for line in capsys.readouterr().out.splitlines() if " to " in line]
    assert rows == [[work, side] for work in workers.WORKS for side in ("FlareDB", "before")]
