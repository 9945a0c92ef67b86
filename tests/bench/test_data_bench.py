"""The benchmark of Arrow and Parquet, run tiny so that it cannot rot; no figure is judged."""

import pytest
from bench.calls import data


@pytest.mark.nightly
@pytest.mark.process
def test_each_call_and_command_has_its_line(capsys):
    data.main(["--rows", "500", "--rounds", "1"])
    names = [line.partition(":")[0] for line in capsys.readouterr().out.splitlines()]
    commands = [f"table {verb} of flights.{form}" for form in ("parquet", "csv") for verb in ("export", "import")]
    assert names == ["load", "scan", "to_arrow", "update_range of 1%", *commands]
