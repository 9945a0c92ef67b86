"""The measurements of ranges and contention, run tiny so that they cannot rot; no figure is judged."""

import pytest
from bench.calls import ranges

pytestmark = [pytest.mark.process, pytest.mark.nightly]


@pytest.mark.parametrize("name", [row.__name__ for row in ranges.ROWS])
def test_a_row_prints_its_sides(name, capsys):
    ranges.main([name, "--rounds", "1", "--seconds", "0.2", "--scale", "0.01"])
    lines = capsys.readouterr().out.splitlines()[1:]
    assert lines
    assert all(float(line.split()[-1]) >= 0 for line in lines)
