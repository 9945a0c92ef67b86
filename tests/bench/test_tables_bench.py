"""The measurement of tables, run tiny so that it cannot rot; no figure is judged."""

import pytest
from bench.calls import tables


@pytest.mark.process
@pytest.mark.nightly
def test_every_case_has_a_figure(capsys):
    tables.main(["--rows", "1500", "--calls", "2", "--rest", "0"])
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()[2:7]] == [
        "key",
        "by_state",
        "slug",
        "cursor",
        "insert",
    ]
