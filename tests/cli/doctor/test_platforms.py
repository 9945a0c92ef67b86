"""The doctor on systems and Pythons other than the tested ones."""

import os

from flaredb.cli.doctor.findings import Severity
from flaredb.cli.doctor.judge_machine import NEWEST_PYTHON, judge_platform, judge_python
from flaredb.cli.doctor.observe import sync_seconds
from tests.tidy.sources import ROOT


def test_macos(monkeypatch, tmp_path):
    monkeypatch.delattr(os, "fdatasync", raising=False)
    assert sync_seconds(tmp_path)
    assert "power cut" in judge_platform("darwin")[0].what
    assert judge_platform("linux") == []


def test_doctor_pip_and_make_agree_on_the_pythons_for_servers():
    minor = NEWEST_PYTHON[1] + 1
    assert judge_python((3, minor)).severity == Severity.PROBLEM
    assert f"python_version < '3.{minor}'" in (ROOT / "pyproject.toml").read_text()
    assert f"!= {NEWEST_PYTHON}" in (ROOT / "Makefile").read_text()
    assert (ROOT / ".python-version").read_text() == f"3.{minor - 1}\n"
