"""The measurement of TLS, run tiny so that it cannot rot; no figure is judged."""

from __future__ import annotations

import pytest
from bench.calls import tls


@pytest.mark.process
@pytest.mark.nightly
def test_each_load_has_its_line(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tls, "LOADS", (("put", 2),))
    tls.main(["--rounds", "1", "--seconds", "0.1", "--connections", "3"])
    lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines] == ["load", "put,", "memory"]
