"""How a client describes itself to operators."""

from __future__ import annotations

import os
import socket
import sys


def this_process() -> str:
    """For operators, as in "report.py (pid 4711 on web-1)". Arguments are left out, because they may be secret."""
    spec = getattr(sys.modules.get("__main__"), "__spec__", None)
    program = spec.name.removesuffix(".__main__") if spec else os.path.basename(next(iter(sys.argv or ()), ""))
    return f"{'python' if program in ('', '-', '-c') else program} (pid {os.getpid()} on {socket.gethostname()})"
