"""The life cycle of a cluster, run tiny so that it cannot rot; no figure is judged."""

from __future__ import annotations

import pytest
from bench.scaling import growth

pytestmark = [pytest.mark.process, pytest.mark.nightly]
TINY = ["--sizes", "0.001,0.002", "--seconds", "0.2", "--patience", "0.5"]


def test_every_phase_reports(capsys: pytest.CaptureFixture[str]) -> None:
    growth.main([*TINY, "--kinds", "raw"])
    out = capsys.readouterr().out
    for words in ("bytes written per byte", "after its start", "a store joins", "of the space", "of the smallest size"):
        assert words in out, out


def test_transactions_stand_beside_etcd(capsys: pytest.CaptureFixture[str]) -> None:
    growth.main([*TINY, "--kinds", "txn,etcd", "--phases", "rates,shrink"])
    out = capsys.readouterr().out
    assert "all rows are deleted" in out
    assert "txn, 0.002 GiB, of etcd: load" in out or "etcd is not installed" in out
