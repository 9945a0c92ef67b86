"""``bench growth``, run tiny so that it cannot rot; no figure is judged."""

import math
from unittest.mock import Mock

import pytest
from bench.scaling import growth, growth_rows


@pytest.mark.process
@pytest.mark.nightly
def test_every_step_passes_and_only_logs_remain(capsys, monkeypatch, tmp_path):
    monkeypatch.setattr(growth, "CALL_SECONDS_MAX", math.inf)
    monkeypatch.setattr(growth, "PROGRESS_S", 0)
    growth.main(["--gib", "0.005", "--data-dir", str(tmp_path)])
    assert "compared 700 loaded rows" in capsys.readouterr().out
    assert len(list(tmp_path.glob("*/store-?.log"))) == 4
    assert not list(tmp_path.glob("*/*/*"))


def test_a_disk_that_is_too_small_is_refused(tmp_path):
    with pytest.raises(SystemExit, match="this run needs"):
        growth.main(["--gib", "1e9", "--data-dir", str(tmp_path)])


@pytest.mark.parametrize(
    ("found", "is_right"),
    [({0: 0, 64: 64}, True), ({0: 0}, True), ({64: 64}, False), ({0: 1}, False), ({0: 0, 128: 128}, False)],
)
def test_only_a_failed_put_may_be_missing(monkeypatch, found, is_right):
    pairs = [(growth_rows.single_key(key), growth_rows.value_of(value)) for key, value in found.items()]
    monkeypatch.setattr(growth_rows, "_database", lambda _: Mock(scan=Mock(return_value=pairs)))
    puts = [growth_rows.Call("put", 0, 0, 0, ""), growth_rows.Call("put", 64, 0, 0, "timeout")]
    assert (not growth_rows.verify_puts("", puts, 0)) == is_right
