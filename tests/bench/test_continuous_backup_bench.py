"""The measurement of the continuous backup, run tiny so that it cannot rot; no figure is judged."""

import sys

import pytest
from bench.backups import continuous_backup


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
def test_each_part_has_its_line(capsys):
    continuous_backup.main(["--rounds", "1", "--seconds", "0.2", "--stores", "1", "--backlog-mib", "1"])
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[1] for line in lines] == ["per", "keep", "backlog", "range"]
