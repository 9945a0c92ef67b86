"""The benchmark of splits by load, run tiny so that it cannot rot; no figure is judged."""

from __future__ import annotations

import pytest
from bench.generator import NoCompiler, build

from bench import spread

pytestmark = [pytest.mark.process, pytest.mark.nightly]


def test_it_says_why_nothing_spreads_and_compares_puts(capsys, monkeypatch, tmp_path):
    try:
        build()
    except NoCompiler as error:
        pytest.skip(str(error))
    monkeypatch.setattr(spread, "RUN_SECONDS", 0.3)
    monkeypatch.setattr(spread, "SPREAD_SECONDS_MAX", 0)
    spread.main(["--stores", "4", "--data-dir", str(tmp_path)])
    out = capsys.readouterr().out
    assert "gets: not spread within 0 s. Region" in out
    assert "with a core for each store" in out
