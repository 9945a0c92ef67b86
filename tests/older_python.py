"""Python 3.11, which FlareDB 0.11 ran on and TiKV's latest Python client needs."""

import os
import shutil

import pytest


def python_3_11():
    """The system's own, because a version manager's command of that name may refuse to run in this checkout."""
    return shutil.which("python3.11", path=os.defpath) or pytest.skip("needs the system's python3.11")
