"""A program that follows the user docs of the last release keeps working, except where breaks.toml says otherwise."""

import json
import re
import subprocess
import sys
import tomllib
from dataclasses import replace
from fnmatch import fnmatchcase
from pathlib import Path

import pytest

import flaredb
from flaredb.client.options import client_options
from flaredb.model.releases import OLDEST_RELEASE, RELEASE, version_numbers
from tests.releases.commits import LAST
from tests.tidy.sources import ROOT

HERE = Path(__file__).parent
RECORDED = json.loads((HERE / "recorded" / "surface.json").read_text())
INTENDED = tomllib.loads((HERE / "breaks.toml").read_text()).get("break", [])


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
def test_what_the_last_release_documents_is_kept_or_listed():
    ran = subprocess.run([sys.executable, "-P", HERE / "surface.py"], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
    now = json.loads(ran.stdout)
    broken, patterns = breaks(RECORDED, now), [name for each in INTENDED for name in each.get("names", ())]
    unlisted = {name for name in broken if not any(fnmatchcase(name, pattern) for pattern in patterns)}
    assert not {name: (RECORDED.get(name), now.get(name)) for name in unlisted}, "keep these, or list them"
    assert not [at for at in patterns if not any(fnmatchcase(name, at) for name in broken)], "these break nothing"


def test_the_changelog_has_the_step_of_each_intended_break_and_no_other():
    section = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]
    assert section.startswith(flaredb.__version__)
    table = section.partition("\n### Upgrade steps\n")[2].partition("\n#")[0]
    rows = [re.split(r" (?<!\\)\| ", line.strip("| ")) for line in table.splitlines() if line.startswith("| ")][1:]
    assert sorted(row[0] for row in rows) == sorted(each["what"] for each in INTENDED)
    assert all(len(row) == 3 and all(row) for row in rows), "a row says what is different, and what to do"


def test_the_record_has_documented_names_of_every_kind_and_no_internal_ones():
    assert {name.split()[0] for name in RECORDED} == {
        "python",
        "command",
        "setting",
        "route",
        "metric",
        "columns",
        "json",
    }
    assert not [name for name in RECORDED if name.startswith("python flaredb.raft")]


def test_this_release_has_a_number_of_its_own_and_serves_only_the_last():
    assert f'version = "{flaredb.__version__}"' in (ROOT / "pyproject.toml").read_text()
    assert version_numbers(flaredb.__version__) > version_numbers(LAST), "that version is released: raise the number"
    assert flaredb.__version__.startswith(f"{RELEASE}.")
    assert LAST.startswith(f"{OLDEST_RELEASE}."), "delete the gates of the release before, and raise OLDEST_RELEASE"


def test_options_without_endpoints_leave_the_cluster_to_the_environment(monkeypatch):
    monkeypatch.setenv("FLAREDB_URL", "flaredb://pd:1/?timeout=9s&cf=lock")
    found = client_options(None, None, None, None, replace(flaredb.ClientOptions(), timeout_ms=7))
    assert (found.endpoints, found.timeout_ms, found.cf) == (("pd:1",), 7, "lock")
    named = flaredb.ClientOptions(("127.0.0.1:2379",))
    assert client_options(None, None, None, None, named) == named
