"""The measurement of a database's calls, run tiny so that it cannot rot; no figure is judged."""

import pytest
from bench.calls import database

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def test_a_row_for_each_side(capsys, monkeypatch):
    monkeypatch.setattr(database, "KEYS", 1_000)
    database.main(["--rounds", "1", "--seconds", "0.2", "--work", "get", "transfer", "--no-etcd"])
    sides = [row.split()[2] for row in capsys.readouterr().out.splitlines()[1:]]
    assert sides == ["database", "raw"] * 2 + ["serializable", "snapshot"] * 2
