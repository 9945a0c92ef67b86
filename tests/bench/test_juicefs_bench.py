"""The measurement of JuiceFS, run tiny so that it cannot rot; no figure is judged."""

import shutil

import pytest
from bench.applications import juicefs
from bench.harness.etcd_cluster import etcd_binary


def test_without_juicefs_it_says_so(capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    juicefs.main([])
    assert capsys.readouterr().out.startswith("skipped: ")


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.skipif(not shutil.which("juicefs") or not etcd_binary(), reason="needs juicefs and etcd")
def test_a_row_for_each_number_of_threads(capsys):
    juicefs.main(["--files", "16", "--rounds", "1"])
    assert [row.split()[0] for row in capsys.readouterr().out.splitlines()[1:]] == ["1", "8"]
