"""A machine for install.sh: a temporary directory, with stand-ins for the commands that it runs."""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path

from flaredb.server.settings.toml_file import read_toml
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

PYTHON = f"""test "$1 $2" = "-m pip" || exec {sys.executable} "$@"
for word; do case $word in *.whl) cp "$word" "${{0%/*}}/../lib/release" ;; esac; done"""
"""Its pip copies the package to lib/release."""


class Machine:
    def __init__(self, root: Path) -> None:
        self.root, self.kit = root, shutil.copytree(ROOT / "deploy/systemd", root / "kit")
        self.etc, self.opt, self.programs = root / "etc/flaredb", root / "opt/flaredb", root / "bin"
        self.gets_script((self.kit / "install.sh").read_text())
        for directory in (self.programs, self.opt / "bin", self.opt / "lib", root / "etc/systemd/system"):
            directory.mkdir(parents=True)
        for name in ("flaredb-1.whl", "ca.crt", "node.crt", "node.key"):
            (self.kit / name).write_text("1")
        self.has(id="", systemctl="", journalctl="", sleep="", sync="")
        self.has(self.opt / "bin", pip="", python=PYTHON)
        self.sees_members("")

    def gets_script(self, text: str) -> None:
        script = re.sub(r"/(etc|opt|var/lib)/", rf"{self.root}\g<0>", text)
        (self.kit / "install.sh").write_text(script.replace("-o flaredb ", ""))

    def has(self, directory: Path | None = None, **programs: str) -> None:
        for name, text in programs.items():
            file = (directory or self.programs) / name
            file.write_text(f"#!/bin/sh\n{text}\n")
            file.chmod(0o755)

    def sees_members(self, numbers: str) -> None:
        members = [{"peer_urls": [f"https://10.0.0.{number}:2380"]} for number in numbers]
        answer = json.dumps({"members": members, "leader": members[:1]}, indent=2)
        self.has(self.opt / "bin", flaredb=f"echo '{answer}'" if members else "exit 1")

    def run(self, numbers: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """The machines are given by the last digits of their addresses."""
        command = ["sh", self.kit / "install.sh", *(f"10.0.0.{number}" for number in numbers)]
        variables["PATH"] = f"{self.programs}:/usr/bin:/bin"
        return subprocess.run(command, env=variables, capture_output=True, text=True, timeout=HANG_S, check=False)

    def install(self, numbers: str, **variables: str) -> str:
        """Its error; "" if it succeeds."""
        ran = self.run(numbers, **variables)
        assert bool(ran.returncode) == bool(ran.stderr), ran.stderr
        return ran.stderr

    def role(self) -> set[str]:
        file = self.etc / "pd.toml"
        return read_toml(file).keys() & {"join", "initial-cluster"} if file.exists() else set()

    def files(self) -> dict[str, tuple[int, bytes]]:
        """The mode and content of all that is installed."""
        found = [file for place in ("etc", "opt") for file in (self.root / place).rglob("*") if file.is_file()]
        return {str(file.relative_to(self.root)): (file.stat().st_mode, file.read_bytes()) for file in found}
