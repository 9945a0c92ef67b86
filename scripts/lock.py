"""Writes requirements/*.txt: every version, with hashes, that `make` installs. `make lock` runs it.

The lists hold for every Python and platform that pyproject.toml names: what only some need has a marker.
"""

import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
LISTS = ROOT / "requirements"
OLDEST_PYTHON = "3.14"


def compiled(extras: Sequence[str], constraints: Mapping[str, str], *options: str) -> dict[str, str]:
    """Package -> its lines in uv's list of the dependencies, with these extras and with the build backend."""
    backend = "\n".join(tomllib.loads((ROOT / "pyproject.toml").read_text())["build-system"]["requires"])
    return resolved(backend, constraints, "pyproject.toml", *options, *(f"--extra={extra}" for extra in extras))


def resolved(wanted: str, constraints: Mapping[str, str], *options: str) -> dict[str, str]:
    """Package -> its lines in uv's list for the requirements in ``wanted``."""
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as file:
        file.writelines(constraints.values())
        file.flush()
        command = [sys.executable, "-m", "uv", "pip", "compile", "-", "--quiet", "--universal"]
        command += ["--no-header", "--no-annotate", "--generate-hashes", f"--python-version={OLDEST_PYTHON}"]
        command += [f"--constraint={file.name}", *options]
        text = subprocess.run(command, cwd=ROOT, input=wanted, stdout=subprocess.PIPE, text=True, check=True).stdout
    packages: dict[str, str] = {}
    for lines in re.findall(r"^\w.*\n(?: .*\n)*", text, re.MULTILINE):
        name = lines.partition("==")[0]
        packages[name] = packages.get(name, "") + lines  # one package may have several versions, by marker
    return packages


def without(packages: Mapping[str, str], others: Mapping[str, str]) -> dict[str, str]:
    """A package stays if ``others`` has it with another marker, and so only for some Pythons."""
    return {name: lines for name, lines in packages.items() if lines != others.get(name)}


def write(name: str, purpose: str, packages: Mapping[str, str]) -> None:
    head = f"# {purpose}. Made by `make lock`: do not edit.\n"
    (LISTS / f"{name}.txt").write_text(head + "".join(packages.values()))
    print(f"requirements/{name}.txt: {len(packages)} packages")


def main() -> None:
    bench = compiled(["dev", "bench"], {})
    dev = compiled(["dev"], bench)
    run = compiled([], bench)
    write("pip", "The installer of the other lists", resolved("pip", {}))
    write("uv", "What gets a Python for the servers, on a machine without one", resolved("uv", {}))
    write("run", "FlareDB's run-time dependencies and its build backend", run)
    write("s3", "What backups to S3 need beyond run.txt", without(compiled(["s3"], bench), run))
    write("dev", "What tests, checks and docs need beyond run.txt", without(dev, run))
    write("bench", "What `make bench` needs beyond run.txt and dev.txt", without(bench, dev))
    tools = without(bench, run) | {"setuptools": run["setuptools"]}
    lowest = compiled(["test"], tools, "--resolution=lowest-direct")
    write("lowest", f"The lowest versions that FlareDB takes, on Python {OLDEST_PYTHON}, and what tests need", lowest)


if __name__ == "__main__":
    main()
