"""Puts the temporary files of quick tests in memory, where the disk is not what they test.

RocksDB syncs many files whenever it opens or closes a database, which is most of the time of such a test. Long tests
of real processes always use the disk, and so do all tests if TMPDIR is set.
"""

import os
import shutil
import tempfile
from pathlib import Path

import pytest

MEMORY = "/dev/shm"
FREE_BYTES_MIN = 4 << 30
TESTS = Path(__file__).parent

IN_MEMORY = ("backup/", "cli/", "client/", "integration/", "integrations/", "releases/", "scenarios/", "server/")
ON_DISK = (
    "cli/doctor/",
    "integration/test_cli_operator.py",
    "server/rights/test_health_checks.py",
    "server/store/test_prefetch.py",
)
"""Exceptions: the doctor objects to data in memory, and prefetching reads from a disk."""


def has_room():
    try:
        found = os.statvfs(MEMORY)
    except OSError:
        return False
    is_usable = os.access(MEMORY, os.W_OK) and not found.f_flag & getattr(os, "ST_NOEXEC", 0)
    return is_usable and found.f_bavail * found.f_frsize >= FREE_BYTES_MIN


def is_in_memory():
    """True if the test that runs has its files in memory."""
    return tempfile.gettempdir().startswith(f"{MEMORY}/flaredb-tests-")


class MemoryFiles:
    """A plugin that chooses the directory of ``tempfile`` for each test."""

    def __init__(self):
        self._disk = tempfile.gettempdir()
        self._memory = tempfile.mkdtemp(prefix="flaredb-tests-", dir=MEMORY)
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", self._disk)  # for tmp_path_factory

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item):
        name = item.path.as_posix().removeprefix(f"{TESTS.as_posix()}/")
        is_long = any(map(item.get_closest_marker, ("thorough", "nightly", "soak")))
        has_servers = item.get_closest_marker("process") or name.startswith("integration/")
        fits = name.startswith(IN_MEMORY) and not name.startswith(ON_DISK) and not (is_long and has_servers)
        tempfile.tempdir = self._memory if fits else self._disk

    def pytest_unconfigure(self):
        tempfile.tempdir = self._disk
        shutil.rmtree(self._memory, ignore_errors=True)
