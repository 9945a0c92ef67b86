"""The manual's procedures for clusters once more, with TLS and rights."""

import pytest

from tests.docs.confined_shell import ConfinedShell
from tests.docs.test_blocks import follow
from tests.tidy.sources import ROOT

PREFIXES = {
    "reference/pd.md": ["planet"],
    "recovery.md": ["color", "invoice/", "then/"],
    "operations.md": ["after"],
    "reference/cli.md": [
        "user/",
        "hex:00",
        "titles/",
        "nothing",
        "people/",
        "two",
        "b''+('table',)",
    ],
    "reference/raw.md": [""],  # it moves all data
}


@pytest.mark.process
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=pytest.mark.thorough if "pd.md" in name else pytest.mark.nightly) for name in PREFIXES],
)
def test_consoles(name, tmp_path, monkeypatch):
    follow(ROOT / "docs" / name, ConfinedShell(tmp_path, monkeypatch, *PREFIXES[name]), tmp_path)
