"""A neighbour's worst day, run tiny on a real store so that it cannot rot; no figure is judged."""

from pathlib import Path

import pytest
from bench.faults import neighbour

from flaredb.model.limits import MIB

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def test_every_row_of_the_table(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(neighbour, "CALM_SECONDS", 0.5)
    monkeypatch.setattr(neighbour, "LARGE_BYTES", 2 * MIB)
    monkeypatch.setattr(neighbour, "JOBS_AT_ONCE", 100)
    monkeypatch.setenv("FLAREDB_BENCH_SECONDS", "1")
    neighbour.main(["--mib", "3", "--jobs", "1000", "--data-dir", str(tmp_path)])
    rows = capsys.readouterr().out.splitlines()[1:]
    assert [row[:52].strip() for row in rows] == [text.format(mib=3, jobs=1000) for text in neighbour.WORK.values()]
    for name, row in zip(neighbour.WORK, rows, strict=True):
        assert len(row[52:].split()) == (12 if name in neighbour.FLOODS else 10), row
