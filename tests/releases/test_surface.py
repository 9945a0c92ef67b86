"""A program written against a release keeps working: nothing public is removed, reordered or newly required."""

import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import flaredb
from flaredb.client.options import client_options
from flaredb.pd.cluster.version import parse_version
from tests.tidy.sources import ROOT

HERE = Path(__file__).parent
FILES = sorted((HERE / "recorded").glob("*.json"), key=lambda file: parse_version(file.stem))
RECORDED = {file.stem: json.loads(file.read_text()) for file in FILES}
"""The oldest release comes first."""

CONTRADICTED = {"0.1.0": {"columns of ctl member", "python flaredb.raft.Config", "python flaredb.ClientOptions"}}
"""Version 0.2 has other positions here, and wins (older-upgrades.md). ClientOptions tells the two apart by type."""


def breaks(before, now):
    """The names of ``before`` whose users would fail with ``now``."""
    return {name for name in before if name not in now or not is_kept(name, before[name], now[name])} | {
        name for name in now.keys() - before.keys() if name[:-2] in before and not is_kept(name, [], now[name])
    }


def is_kept(name, before, now):
    now = [item[:-1] if item.endswith("=") and item not in before and item[:-1] in before else item for item in now]
    if name.endswith(" *"):
        has_all, added = set(before) <= set(now), set(now) - set(before)
    else:
        has_all, added = now[: len(before)] == before, now[len(before) :]
    return has_all and (not name.startswith(("python", "command")) or all(item.endswith("=") for item in added))


@pytest.mark.parametrize(
    ("now", "is_broken"),
    [
        ({"python f": ["a", "b=", "c="], "python f *": ["d="], "python g": ["a"]}, False),
        ({"python f": ["a=", "b="]}, False),
        ({"python f": ["a", "c=", "b="]}, True),
        ({"python f": ["a", "b"]}, True),
        ({"python f": ["a", "b="], "python f *": ["d"]}, True),
        ({}, True),
    ],
)
def test_what_counts_as_a_break(now, is_broken):
    assert bool(breaks({"python f": ["a", "b="]}, now)) == is_broken


@pytest.mark.process
def test_the_surface_of_every_release_is_kept():
    ran = subprocess.run([sys.executable, HERE / "surface.py"], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    now = json.loads(ran.stdout)
    for release, before in RECORDED.items():
        broken = breaks(before, now) ^ CONTRADICTED.get(release, set())
        assert not {name: (before.get(name), now.get(name)) for name in broken}, f"since {release}"


def test_every_release_has_a_number_of_its_own():
    assert f'version = "{flaredb.__version__}"' in (ROOT / "pyproject.toml").read_text()
    assert flaredb.__version__ not in RECORDED, "that version is released: raise the number"


@pytest.mark.parametrize("release", RECORDED)
def test_options_by_the_positions_of_each_release(release):
    names = [name.rstrip("=") for name in RECORDED[release]["python flaredb.ClientOptions"]]
    usual = flaredb.ClientOptions()
    values = {name: 100 + at for at, name in enumerate(names) if type(getattr(usual, name)) is int}
    wanted = replace(usual, **values)
    assert flaredb.ClientOptions(*(getattr(wanted, name) for name in names)) == wanted


def test_options_without_endpoints_leave_the_cluster_to_the_environment(monkeypatch):
    monkeypatch.setenv("FLAREDB_URL", "flaredb://pd:1/?timeout=9s&cf=lock")
    found = client_options(None, None, None, None, replace(flaredb.ClientOptions(), timeout_ms=7))
    assert (found.endpoints, found.timeout_ms, found.cf) == (("pd:1",), 7, "lock")
    named = flaredb.ClientOptions(("127.0.0.1:2379",))
    assert client_options(None, None, None, None, named) == named
