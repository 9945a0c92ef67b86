"""The benchmark of overload, run tiny so that it cannot rot."""

import pytest
from bench.overload import overload


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.parametrize("where", [["--real"], ["--clients", "workers", "--workers", "4"]])
def test_every_workload_is_measured(where, capsys):
    overload.main([*where, "--limits", "timeout", "--loads", "2", "--seconds", "1"])
    assert capsys.readouterr().out.count("2x: ") == len(overload.WORKS)
