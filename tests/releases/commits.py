"""The commits of the releases, and how a test runs one of them."""

import fcntl
import io
import subprocess
import tarfile

import pytest

from tests.tidy.sources import ROOT

RELEASES = {
    "0.1.0": "c3079db7e8b9f9fa6a7f7d25ea5b2a2af78e375f",
    "0.2.0": "4ed4f5fc210270c4aec9389a716b8834255eeb3c",
    "0.3.0": "2fc514cbdfdad2cd9252cbe2295f1c5d560e4d1c",
    "0.4.0": "63f811bc2f3e0f5ce33190563b09a6e93c2179dd",
    "0.5.0": "0190e797a87b0291990d5add98000ae70590ecbe",
    "0.6.0": "14bd1e38d6bb9dfe620c22a2d22adba4b1b4f413",
    "0.7.0": "5dfb47d5ed3f0a597992a9c8eb7e89dc82d5b432",
    "0.8.0": "d4fa8b4207e099604f750cba9c4186a413af1852",
    "0.9.0": "46d2d80bd6bd7468260ec860ec879883cb9654bc",
    "0.10.0": "ced5e27bf30db0ddd6bd68820dada08ee9f00904",
    "0.11.0": "7f4c31debb2e5f42befe19ff9ca87c004ab16244",
}
LAST = [*RELEASES][-1]
"""The only one whose processes run together with today's. Of the others, only the data counts."""


def environment_of(release, tmp_path):
    """The environment in which a process runs a release. Tests share its files, so that they are compiled once."""
    commit = RELEASES[release]
    shared = ROOT / "build" / "releases" / commit[:8]
    shared.mkdir(parents=True, exist_ok=True)
    with (shared / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (shared / "src").exists():
            _unpack(commit, shared / "partial")
            (shared / "partial" / "src").rename(shared / "src")
    link = tmp_path / "former" / commit[:8]
    if not link.exists():
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(shared / "src")
    return {"PYTHONPATH": str(link)}


def _unpack(commit, target):
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"needs the project's history: {archive.stderr.decode().strip()}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as source:
        source.extractall(target, filter="data")
