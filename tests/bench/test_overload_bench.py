"""The benchmark of overload, run tiny so that it cannot rot."""

import pytest
from bench.overload import overload, relief


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.parametrize("where", [["--real"], ["--clients", "workers", "--workers", "4"]])
def test_every_workload_is_measured(where, capsys):
    overload.main([*where, "--limits", "timeout", "--loads", "2", "--seconds", "1"])
    assert capsys.readouterr().out.count("2x: ") == len(overload.WORKS)


@pytest.mark.thorough
@pytest.mark.nightly
def test_the_relief_of_a_region_is_measured(capsys):
    relief.main(["--stores", "4", "--seconds", "4"])
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()[-2:]] == ["2", "4"]
