"""What a fault needs of the machine, and why a test that lacks it is skipped."""

import os
import shutil
import sys
from collections.abc import Sequence

import pytest
from bench.harness import official_client

from tests.chaos import clocks


def lacks(needs: Sequence[str]) -> str:
    """Why faults with these needs cannot be played here; empty if they can. Needs: linux, root, or a program's name."""
    for need in needs:
        if need == "linux" and not sys.platform.startswith("linux"):
            return "it reads /proc, which only Linux has"
        if need == "root" and os.geteuid() != 0:
            return "mounting a disk needs root"
        if need == "libfaketime":
            if not clocks.library():
                return "it needs libfaketime (on Debian: apt-get install libfaketime)"
        elif need not in ("linux", "root") and shutil.which(need) is None:
            return f"it needs the program {need} (on Debian: apt-get install strace mount e2fsprogs iptables)"
    return ""


def skip_without(*needs: str) -> None:
    """Skip the running test if something is missing."""
    if not official_client.python_3_11():
        pytest.skip(official_client.MISSING)
    if reason := lacks(needs):
        pytest.skip(reason)
