"""The measurement of a directory, run tiny so that it cannot rot; no figure is judged."""

import pytest
from bench.calls import directory

pytestmark = [pytest.mark.process, pytest.mark.nightly]

TINY = ["--rounds", "1", "--starts", "1", "--rows", "500", "--seconds", "0.1"]


def table(capsys):
    head, *rows = capsys.readouterr().out.splitlines()
    assert all(float(row.split()[-1]) > 0 for row in rows)
    return head.split()[2], {row.split()[0].rstrip(",") for row in rows}


def test_a_row_for_each_kind_of_work(capsys):
    directory.main(TINY)
    assert table(capsys) == ("sqlite3", {"start", "whole", "memory", "load", "get", "put", "transaction", "scan"})


def test_starts_are_compared_with_another_version(capsys):
    directory.main([*TINY, "--before", str(directory.SOURCE)])
    assert table(capsys) == ("before", {"start", "whole"})
