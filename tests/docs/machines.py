"""Machines for documents that need several: each with a systemd, a file system and a network of its own (machine.sh).

A shell that follows the document is on a further machine, from which `ssh` and `scp` lead to the others.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from flaredb.local.waiting import wait_until
from tests.patience import HANG_S

SCRIPT = Path(__file__).with_name("machine.sh")
PROGRAMS = ("unshare", "nsenter", "pivot_root", "setpriv", "ip", "tar", "/lib/systemd/systemd")
GATEWAY = "10.0.0.254"

_SSH = """#!/bin/sh
# ssh root@HOST COMMAND
machine=$(cat "{directory}/${{1#root@}}.pid"); shift
exec nsenter --all --target "$machine" \\
    env --ignore-environment HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -c "cd; $*"
"""
_SCP = """#!/bin/sh
# scp -r FILE... root@HOST:DIRECTORY
set -eu
shift
for target; do :; done
host=${{target%%:*}} path=${{target#*:}}
case $path in /*) ;; *) path=/root/$path ;; esac
to=/proc/$(cat "{directory}/${{host#root@}}.pid")/root$path
while [ $# -gt 1 ]; do cp -r "$1" "$to"; shift; done
"""


def lacks() -> str:
    """Why there can be no machines here; empty if there can."""
    if not sys.platform.startswith("linux") or os.geteuid() != 0:
        return "making machines of namespaces needs root on Linux"
    if missing := [program for program in PROGRAMS if shutil.which(program, path="/usr/sbin:/usr/bin:/sbin") is None]:
        return f"making machines of namespaces needs {', '.join(missing)} (Debian: util-linux, iproute2, systemd)"
    if _cgroups() is None:
        return "making machines of namespaces needs a cgroup2 file system that can be written"
    tried = subprocess.run(
        ["unshare", "--mount", "--pid", "--net", "--cgroup", "--fork", "mount", "-t", "tmpfs", "tmpfs", "/mnt"],
        capture_output=True,
        text=True,
        check=False,
    )
    return f"no right to make namespaces: {tried.stderr.strip()}" if tried.returncode else ""


def _cgroups() -> Path | None:
    """Where cgroups of version 2 are."""
    for line in Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines():
        _, place, kind, options, *_ = line.split()
        if kind == "cgroup2" and "rw" in options.split(","):
            return Path(place)
    return None


class Machines:
    """Machines with these addresses on one network. ``close`` ends them, and all that runs there."""

    def __init__(self, directory: Path, addresses: Sequence[str]) -> None:
        self._directory = directory
        self._addresses = addresses
        self._processes: list[subprocess.Popen[bytes]] = []
        self._groups: list[Path] = []
        self.programs = directory / "bin"
        """For the path of a shell: ssh and scp."""
        self.inside: list[str] = []
        """Command that runs another one on the machine of whoever follows the document."""

    def start(self) -> None:
        """Start all machines, and wait until they have booted."""
        self.programs.mkdir(parents=True)
        for name, text in (("ssh", _SSH), ("scp", _SCP)):
            (self.programs / name).write_text(text.format(directory=self._directory), encoding="utf-8")
            (self.programs / name).chmod(0o755)
        hub = subprocess.Popen(["unshare", "--net", "sleep", "infinity"])
        self._processes.append(hub)
        own = os.readlink("/proc/self/ns/net")
        assert wait_until(lambda: os.readlink(f"/proc/{hub.pid}/ns/net") != own, HANG_S)
        self.inside = ["nsenter", "--net", "--target", str(hub.pid)]
        self._network("link set lo up", "link add hub type bridge", f"addr add {GATEWAY}/24 dev hub", "link set hub up")
        for address in self._addresses:
            self._boot(address)
        for address in self._addresses:
            self._connect(address)

    def run(self, address: str, command: str) -> str:
        """What a command on a machine prints."""
        return subprocess.run(
            [str(self.programs / "ssh"), address, command], check=True, capture_output=True, text=True
        ).stdout

    def cut_power(self, address: str) -> None:
        """End a machine and all that runs there, at once."""
        machine = self._processes[1 + self._addresses.index(address)]
        machine.kill()
        machine.wait()

    def close(self) -> None:
        """End everything."""
        for process in reversed(self._processes):
            process.kill()
            process.wait()
        for group in self._groups:
            below = sorted(group.rglob("*/"), reverse=True)
            for directory in [*(path for path in below if path.is_dir()), group]:
                wait_until(lambda directory=directory: _removed(directory), 10)

    def _boot(self, address: str) -> None:
        group = (_cgroups() or Path()) / f"flaredb-{os.getpid()}-{address}"
        group.mkdir()
        self._groups.append(group)
        place = self._directory / address
        place.mkdir()
        with open(self._directory / f"{address}.log", "wb") as log:
            machine = subprocess.Popen([str(SCRIPT), str(place), address, str(group)], stdout=log, stderr=log)
        self._processes.append(machine)

    def _connect(self, address: str) -> None:
        machine = self._processes[1 + self._addresses.index(address)].pid
        children = Path(f"/proc/{machine}/task/{machine}/children")

        def init() -> str:
            found = children.read_text(encoding="ascii").split()
            is_up = found and Path(f"/proc/{found[0]}/comm").read_text(encoding="utf-8") == "systemd\n"
            return found[0] if is_up else ""

        log = self._directory / f"{address}.log"
        assert wait_until(lambda: bool(init()), HANG_S), log.read_text(encoding="utf-8")
        pid = init()
        (self._directory / f"{address}.pid").write_text(pid, encoding="ascii")
        port = f"port-{address.rpartition('.')[2]}"
        self._network(
            f"link add {port} type veth peer name eth0 netns {pid}",
            f"link set {port} master hub",
            f"link set {port} up",
        )
        self.run(address, f"ip addr add {address}/24 dev eth0 && ip link set eth0 up")
        assert wait_until(lambda: self.run(address, "systemctl is-system-running || true") == "running\n", HANG_S), (
            self.run(address, "systemctl --failed")
        )

    def _network(self, *commands: str) -> None:
        for command in commands:
            subprocess.run([*self.inside, "ip", *command.split()], check=True)


def _removed(directory: Path) -> bool:
    """Remove a cgroup. False as long as processes in it are ending."""
    try:
        directory.rmdir()
    except FileNotFoundError:
        return True
    except OSError:
        return False
    return True
