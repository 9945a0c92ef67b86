"""Faults of one server process, for sick.py. Those of its disk and network need Linux and a C compiler."""

import os
import shutil
import signal
import subprocess
from array import array
from contextlib import suppress
from pathlib import Path

from flaredb.local.processes import Child

PRELOADED = ("hanging-sync", "slow-sync", "blocked-writes", "silent-connections")
"""In the order of sick.c."""

FAULTS = ("killed", "frozen", *PRELOADED)
FILE_BYTES = 8192


def prepare(children: list[Child], fault: str, directory: Path) -> None:
    """Let the processes, which have not started yet, load what the fault needs."""
    if fault not in PRELOADED:
        return
    compiler = shutil.which("cc")
    if compiler is None:
        raise SystemExit(f"{fault} needs a C compiler; without one: --faults killed frozen")
    library = directory / "sick.so"
    subprocess.run(
        [compiler, "-shared", "-fPIC", Path(__file__).with_name("sick.c"), "-o", library, "-ldl"], check=True
    )
    for child in children:
        switch = directory / f"{child.name}.fault"
        switch.write_bytes(bytes(FILE_BYTES))
        child.environment |= {"LD_PRELOAD": str(library), "SICK_FILE": str(switch)}


def inflict(child: Child, fault: str) -> None:
    """Begin the fault. It lasts until the process is killed."""
    if fault not in PRELOADED:
        child.send(signal.SIGKILL if fault == "killed" else signal.SIGSTOP)
        return
    with open(child.environment["SICK_FILE"], "r+b") as switch:
        switch.write(array("Q", [PRELOADED.index(fault) + 1, *_tcp_sockets(child)]).tobytes())


def delay_syncs(child: Child, delay_ms: float) -> None:
    """Let each sync take this much longer from now on. Pre: the process was prepared for "slow-sync"."""
    with open(child.environment["SICK_FILE"], "r+b") as switch:
        switch.write(array("Q", [len(PRELOADED) + 1, round(delay_ms * 1000)]).tobytes())


def _tcp_sockets(child: Child) -> set[int]:
    """The inodes of the process's TCP sockets."""
    process = Path(f"/proc/{child.pid}")
    own = set()
    for descriptor in (process / "fd").iterdir():
        with suppress(FileNotFoundError):
            own.add(os.stat(descriptor).st_ino)
    tables = (path.read_text().splitlines()[1:] for path in (process / "net").glob("tcp*"))
    return own & {int(line.split()[9]) for table in tables for line in table}
