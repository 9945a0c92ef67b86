"""Pages that are made from the code say what the code says."""

import json
import re
from fnmatch import fnmatchcase
from pkgutil import resolve_name

import pytest

from tests.releases.test_surface import INTENDED
from tests.tidy.sources import ROOT


def test_every_setting_has_a_meaning() -> None:
    text = (ROOT / "docs/reference/configuration.md").read_text(encoding="utf-8")
    assert not re.findall(r"^\| `([\w-]+)`.*\|  \|$", text, re.MULTILINE)


@pytest.mark.thorough
def test_the_references_have_what_running_releases_offered():
    pages = {path.stem: path.read_text(encoding="utf-8") for path in (ROOT / "docs" / "reference").glob("*.md")}
    classes = {part.partition("\n")[0]: part for part in pages["python"].split("\n### ")}
    checked, removed = set(), [name for each in INTENDED for name in each.get("names", ())]
    for record in (ROOT / "tests" / "releases" / "recorded").glob("*.json"):
        for name, items in json.loads(record.read_text(encoding="utf-8")).items():
            if found := re.fullmatch(r"metric of \w+ (\w+)", name):
                assert f"| `{found[1]}` | {items[0]} |" in pages["metrics"]
            elif found := re.fullmatch(r"command (flaredb(?: \S+)?) \*", name):
                assert f"## {found[1]}\n" in pages["commands"]
            elif found := re.fullmatch(r"python (\S+\.(?:Client|Transaction|Queue|Cluster))\.([a-z]\w*)", name):
                if any(fnmatchcase(name, pattern) for pattern in removed):
                    continue
                listed = re.search(rf"(?m)^(\*\*|As in .*)`{found[2]}`", classes[found[1].replace(".aio", "")])
                assert listed or resolve_name(f"{found[1]}.{found[2]}").__doc__.startswith("Internal:")
            if found:
                checked.add(name.split()[0])
    assert checked == {"metric", "command", "python"}


def test_the_python_reference_shows_overloads_and_repeats_no_method():
    page = (ROOT / "docs" / "reference" / "python.md").read_text(encoding="utf-8")
    table = page.partition("### flaredb.Table\n")[2].partition("\n### ")[0]
    assert re.findall(r"`within`.* -> (\w+)", table) == ["TableWrites", "TableReads"]
    assert re.findall(r"`get`.* -> (.*)`", table)[0] == "R | None"
    assert page.count("Write a pair unless the key has a value, atomically.") == 1
    assert "Internal:" not in page


def test_a_shared_option_is_described_once_and_named_by_its_commands():
    page = (ROOT / "docs" / "reference" / "commands.md").read_text(encoding="utf-8")
    get = page.partition("### flaredb kv get\n")[2].partition("\n#")[0]
    assert {"--cf", "--raw"} <= set(re.findall(r"--\w+", get))
    assert page.count("--cf [default|lock|write]") == 1
