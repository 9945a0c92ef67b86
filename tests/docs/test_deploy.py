"""docs/deploy.md, as it stands: on three machines with a systemd each, and a fourth where the reader types."""

from __future__ import annotations

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docs import machines
from tests.docs.blocks import blocks_of
from tests.docs.shell import Shell
from tests.docs.test_blocks import ON_MACHINES, run_block
from tests.tidy.sources import ROOT

ADDRESSES = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
CHECKOUT = ("src", "deploy", "pyproject.toml", "README.md", "LICENSE")


@pytest.fixture
def packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """What FlareDB needs, for machines that reach no package index."""
    version = subprocess.run(["/usr/bin/python3", "-V"], capture_output=True, text=True, check=True).stdout.split()[1]
    directory = tmp_path / "packages"
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary=:all:", "--python-version", version]
    wanted = ["--require-hashes", *(f"--requirement={ROOT}/requirements/{name}.txt" for name in ("run", "s3"))]
    subprocess.run([*pip, "--dest", str(directory), *wanted], check=True)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(directory))
    return directory


@pytest.fixture
def three_machines(tmp_path: Path, packages: Path) -> Iterator[machines.Machines]:
    running = machines.Machines(tmp_path / "machines", ADDRESSES)
    try:
        running.start()
        for address in ADDRESSES:
            running.run(address, f"printf '[global]\\nno-index = 1\\nfind-links = {packages}\\n' > /etc/pip.conf")
        yield running
    finally:
        running.close()


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.skipif(bool(machines.lacks()), reason=machines.lacks())
def test_three_machines(three_machines: machines.Machines, tmp_path: Path) -> None:
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    for name in CHECKOUT:
        copy = shutil.copytree if (ROOT / name).is_dir() else shutil.copy
        copy(ROOT / name, checkout / name)
    shell = Shell(checkout, three_machines)
    try:
        for block in blocks_of(ROOT / "docs" / ON_MACHINES):
            if "prometheus" in block.text and shutil.which("prometheus") is None:
                pytest.skip("all was run but the part on monitoring: Prometheus is not installed")
            if block.kind == "console":
                run_block(shell, block)
        three_machines.cut_power(ADDRESSES[0])
        assert shell.run("flaredb kv put after 'a machine was lost' --timeout 60")[0] == 0
        assert "world" in shell.run("flaredb kv get hello --timeout 60")[1]
    finally:
        shell.close()
