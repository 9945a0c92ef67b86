"""Follows the two applications of docs/reference/security.md, with FlareDB's client and with client-go."""

import shutil
import subprocess

import pytest

from tests.docs.blocks import blocks_of, commands_of
from tests.docs.shell import Shell
from tests.docs.test_blocks import run_block
from tests.marks import nightly_after
from tests.tidy.sources import ROOT

BUILD_S = 1_800


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.parametrize("has_go", nightly_after(1, [True, False]), ids=["go", "python"])
def test_two_applications(tmp_path, has_go):
    if has_go:
        if not shutil.which("go"):
            pytest.skip("needs Go")
        if subprocess.run(["go", "mod", "download"], cwd=ROOT / "interop/go", timeout=BUILD_S, check=False).returncode:
            pytest.skip("client-go cannot be fetched")
        build = ["go", "build", "-o", str(tmp_path / "billing"), "./billing"]
        subprocess.run(build, cwd=ROOT / "interop/go", timeout=BUILD_S, check=True)
    shell, clients = Shell(tmp_path), 0
    try:
        for block in blocks_of(ROOT / "docs/reference/security.md"):
            if block.kind == "python":
                (tmp_path / "shop.py").write_text(block.text.replace("127.0.0.1:2379", "ADDRESS"))
                status, printed = shell.run('sed -i "s/ADDRESS/127.0.0.1:2379/" shop.py && python shop.py')
                assert (status, block.text.split("# ... ")[1].split(" ...")[0] in "".join(printed)) == (0, True), (
                    printed
                )
                clients += 1
            elif block.text.startswith("$ go run") and has_go:
                (command,) = commands_of(block)
                typed = command.text.removeprefix("go run ").replace("../../", "")
                assert shell.run(typed) == (0, list(command.shown))
                clients += 1
            elif block.kind == "console" and not block.text.startswith("$ go run"):
                run_block(shell, block)
    finally:
        shell.close()
    assert clients == 1 + has_go
