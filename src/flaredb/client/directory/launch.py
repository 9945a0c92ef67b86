"""Starts the program that serves a directory (local/directory_servers.py)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from flaredb.client.directory.layout import LOG
from flaredb.model.errors import ConfigError

PYTHON_VARIABLE = "FLAREDB_PYTHON"
LOG_BYTES_MAX = 1 << 20
"""A longer log is set aside at the next start, in place of the one before."""

LOG_LINES_SHOWN = 5

# The fork makes the servers nobody's child: they outlive their starter, which never has to wait for them.
_PROGRAM = """\
import os, sys
if os.fork(): os._exit(0)
if sys.argv[2:] and sys.argv[2] not in sys.path: sys.path.insert(0, sys.argv[2])
sys.path += [path for path in sys.argv[3:] if path not in sys.path]
from flaredb.local.directory_servers import main
main()"""

BUSY = "busy"
"""What the program says if another one has the directory."""


class Launch:
    """One start of the program. It says on its standard output why it cannot serve."""

    def __init__(self, directory: Path) -> None:
        """Errors: OSError; ConfigError if there is no Python to run it."""
        self._log = directory / LOG
        command = _command(directory)
        if self._log.exists() and self._log.stat().st_size > LOG_BYTES_MAX:
            self._log.replace(f"{self._log}.1")
        with open(os.open(self._log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600), "ab") as log:
            self._log_began = log.tell()
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=log,
                cwd=directory,
                start_new_session=True,
            )
        assert self._process.stdout is not None
        self._output = self._process.stdout
        os.set_blocking(self._output.fileno(), False)

    def failure(self) -> str | None:
        """Why the program has ended; None while it runs."""
        try:
            said = os.read(self._output.fileno(), 65_536)
        except BlockingIOError:
            return None
        return said.decode(errors="replace").strip() or self._last_lines()

    def _last_lines(self) -> str:
        with self._log.open("rb") as log:
            log.seek(self._log_began)
            lines = log.read().decode(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
        return "\n  ".join([f"their process has ended; see {self._log}", *lines])

    def close(self) -> None:
        """Let go of the program, which runs on."""
        self._output.close()
        self._process.wait()


def _command(directory: Path) -> list[str]:
    """The program with this process's own FlareDB and modules, unless the environment names another Python."""
    start = ["-P", "-c", _PROGRAM, str(directory)]  # the path is for ps: the program serves its working directory
    if named := os.environ.get(PYTHON_VARIABLE):
        return [named, *start]
    # Where Python is frozen or embedded, sys.executable is the application, which must not be run a second time.
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    candidates = () if getattr(sys, "frozen", False) else (sys.executable or "", f"{sys.prefix}/bin/{version}")
    for python in candidates:
        if os.path.basename(python).lower().startswith("python") and os.access(python, os.X_OK):
            modules = [path for path in sys.path if isinstance(path, str) and os.path.isabs(path)]
            return [python, *start, str(Path(__file__).parents[3]), *modules]
    raise ConfigError(
        f"this program has no Python that could run the servers of {directory}: set {PYTHON_VARIABLE} to one that has "
        "FlareDB installed"
    )
