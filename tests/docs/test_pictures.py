"""The script that takes the console's pictures still works."""

import subprocess
import sys

import pytest

from tests.server.pd.console.browser import CHROMIUM
from tests.tidy.sources import ROOT


@pytest.mark.process
@pytest.mark.nightly
@pytest.mark.skipif(not CHROMIUM, reason="no Chromium: install Debian's chromium, or name another in $CHROMIUM")
def test_the_script_takes_every_picture_of_the_console(tmp_path):
    subprocess.run([sys.executable, "-m", "scripts.take_pictures", "--minutes", "0.05", tmp_path], cwd=ROOT, check=True)
    taken = {file.name for file in tmp_path.iterdir() if file.read_bytes().startswith(b"\x89PNG")}
    assert taken == {file.name for file in (ROOT / "docs" / "pictures").glob("console*.png")}
