"""The benchmarks of regions at rest and of many regions, run tiny so that they cannot rot; only memory is judged."""

import pytest
from bench.harness.load.generator import NoCompiler
from bench.regions import idle, many


@pytest.mark.process
@pytest.mark.nightly
def test_regions_at_rest_are_measured(capsys: pytest.CaptureFixture[str]) -> None:
    idle.main(["--regions", "10", "--seconds", "1"])
    printed = capsys.readouterr().out
    assert "first write to a sleeping region" in printed
    assert "processes, 10 regions" in printed


@pytest.mark.thorough
def test_a_sleeping_replica_takes_less_than_a_kilobyte_and_a_half() -> None:
    idle.object_bytes(3, 3)  # what a process allocates once would count for the few, and hide a part of the rest
    few, many_regions = idle.object_bytes(3, 20), idle.object_bytes(3, 220)
    assert (many_regions - few) / 200 < 1_500


@pytest.mark.process
@pytest.mark.nightly
def test_puts_over_many_regions_are_measured(capsys: pytest.CaptureFixture[str]) -> None:
    try:
        many.main(["--regions", "8", "--rounds", "1"])
    except NoCompiler as error:
        pytest.skip(str(error))
    assert capsys.readouterr().out.count("us of CPU per put") == 1
