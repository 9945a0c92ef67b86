"""How a process describes itself to others."""

import hashlib
import io
import os
import socket
import sys


def machine_id() -> int:
    """A number above 0 that is equal for processes which share a clock, also in different containers."""
    try:
        with io.FileIO("/proc/sys/kernel/random/boot_id") as file:  # a late finalizer no longer has `open`
            name = file.read()
    except OSError:
        name = socket.gethostname().encode()
    return int.from_bytes(hashlib.sha256(name).digest()[:7]) + 1


def this_process() -> str:
    """For operators, as in "report.py (pid 4711 on web-1)". Arguments are left out, because they may be secret."""
    spec = getattr(sys.modules.get("__main__"), "__spec__", None)
    program = spec.name.removesuffix(".__main__") if spec else os.path.basename(next(iter(sys.argv or ()), ""))
    return f"{'python' if program in ('', '-', '-c') else program} (pid {os.getpid()} on {socket.gethostname()})"
