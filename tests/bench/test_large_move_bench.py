"""A region grows, splits and moves through a restart of PD, on real processes and with a small limit."""

from __future__ import annotations

from pathlib import Path

import pytest
from bench.regions import large_move

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def test_a_small_region_moves_with_every_row(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    large_move.main(["--split-mib", "4", "--snapshot-rate", "128KiB", "--data-dir", str(tmp_path)])
    assert "rows are right" in capsys.readouterr().out
