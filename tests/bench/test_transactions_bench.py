"""The measurement of transactions, run tiny so that it cannot rot; no figure is judged."""

from __future__ import annotations

import pytest
from bench.calls import transactions

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def test_a_row_for_each_side(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(transactions, "JOBS", 500)
    tiny = ["--seconds", "0.3", "--warm-up", "0.1", "--at-once", "4"]
    transactions.main([*tiny, "--work", "contended", "hot", "queue", "--side", "1pc", "2pc", "raw", "etcd"])
    *rows, queue = capsys.readouterr().out.splitlines()[1:]
    assert [row.split()[2] for row in rows if "etcd" not in row] == ["1pc", "2pc", "raw", "1pc", "2pc"]
    assert "after 500 jobs" in queue
