"""requirements/ fits pyproject.toml: after a change of dependencies, `make lock` writes it anew."""

import re
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
RUN_TIME = [Requirement(line) for line in PROJECT["project"]["dependencies"]]
EXTRAS = {
    name: [Requirement(line) for line in lines if not line.startswith("flaredb[")]
    for name, lines in PROJECT["project"]["optional-dependencies"].items()
}
LISTS = {
    "pip.txt": [Requirement("pip")],
    "uv.txt": [Requirement("uv")],
    "run.txt": [*RUN_TIME, *map(Requirement, PROJECT["build-system"]["requires"])],
    "s3.txt": EXTRAS["s3"],
    "dev.txt": [*EXTRAS["dev"], *EXTRAS["arrow"], *EXTRAS["test"]],
    "bench.txt": EXTRAS["bench"],
    "lowest.txt": [*RUN_TIME, *EXTRAS["test"]],
}


def pinned(name: str) -> dict[str, set[Version]]:
    """Package -> its versions in a list; several where it depends on the Python."""
    versions: dict[str, set[Version]] = {}
    for package, version in re.findall(r"^([\w.-]+)==([^\s;]+)", (ROOT / "requirements" / name).read_text(), re.M):
        versions.setdefault(canonicalize_name(package), set()).add(Version(version))
    return versions


@pytest.mark.parametrize("name", LISTS)
def test_a_list_has_what_the_project_asks_for(name: str) -> None:
    versions = pinned(name) | (pinned("dev.txt") if name == "bench.txt" else {})
    missing = [
        str(wanted)
        for wanted in LISTS[name]
        if not any(wanted.specifier.contains(version) for version in versions.get(canonicalize_name(wanted.name), ()))
    ]
    assert not missing, f"requirements/{name} is older than pyproject.toml: run `make lock`"


def test_the_lowest_list_has_the_lower_bounds() -> None:
    """So the bounds in pyproject.toml are what `make lowest` tries."""
    versions = pinned("lowest.txt")
    bounds = {canonicalize_name(wanted.name): Version(str(wanted.specifier).lstrip(">=")) for wanted in RUN_TIME}
    assert {name: versions[name] for name in bounds} == {name: {bound} for name, bound in bounds.items()}


@pytest.mark.parametrize("name", LISTS)
def test_a_list_names_packages_and_hashes_and_no_place(name: str) -> None:
    """Where packages come from is the machine's affair: its mirror has the same files, and so the same hashes."""
    requirement = r"[\w.-]+==\S+(?: ; [^\\\n]+)? \\\n(?:    --hash=sha256:[0-9a-f]{64}(?: \\)?\n)+"
    text = (ROOT / "requirements" / name).read_text()
    assert re.fullmatch(rf"#[^\n]+\n(?:{requirement})+", text), f"run `make lock`; not these lines: requirements/{name}"
