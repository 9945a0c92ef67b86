"""TiKV's official Python client. Its wheels are for Python 3.11 only, so it runs in a process of that Python."""

import contextlib
import fcntl
import functools
import os
import pickle
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

REQUIREMENT = "tikv-client==0.0.4"
MISSING = "TiKV's official Python client needs python3.11"
SCAN_LIMIT = 10_240
"""Maximum number of rows that the client accepts for one scan."""

_PACKAGES = Path(__file__).resolve().parents[2] / "build" / REQUIREMENT
_HOST = Path(__file__).with_name("official_host.py")


@functools.cache
def python_3_11() -> str | None:
    """The system's own comes first, because a version manager's may refuse to run in this checkout."""
    for path in (os.defpath, None):
        found = shutil.which("python3.11", path=path)
        if found and subprocess.run([found, "-V"], capture_output=True, check=False).returncode == 0:
            return found
    return None


def start(program: Path, *arguments: str, **options: Any) -> subprocess.Popen[Any]:
    """Start a program that imports tikv_client, which the first call installs. Errors: ModuleNotFoundError."""
    if not (python := python_3_11()):
        raise ModuleNotFoundError(MISSING, name="tikv_client")
    _PACKAGES.mkdir(parents=True, exist_ok=True)
    with (_PACKAGES / "installed").open("ab") as stamp:
        fcntl.flock(stamp, fcntl.LOCK_EX)
        if not os.fstat(stamp.fileno()).st_size:
            wanted = ["--python-version=3.11", "--only-binary=:all:", f"--target={_PACKAGES}", REQUIREMENT]
            subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--upgrade", *wanted], check=True)
            stamp.write(b"yes\n")
    environment = os.environ | {"PYTHONPATH": str(_PACKAGES)}
    command = [python, "-P", str(program), *arguments]
    return subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **options)


class _Remote:
    """An object of the client, such as a transaction. Its methods run in official_host.py."""

    def __init__(self, host: subprocess.Popen[bytes], number: int) -> None:
        self._host = host
        self._number = number

    def __getattr__(self, method: str) -> Callable[..., Any]:
        return functools.partial(self._call, method)

    def _call(self, method: str, *arguments: Any, **named: Any) -> Any:
        assert self._host.stdin is not None
        assert self._host.stdout is not None
        pickle.dump((self._number, method, arguments, named), self._host.stdin)
        self._host.stdin.flush()
        kind, value = pickle.load(self._host.stdout)
        if kind == "error":
            raise Exception(value)  # the client's errors have no class of their own
        return _Remote(self._host, value) if kind == "object" else value


@contextlib.contextmanager
def connected(pd_address: str, kind: str = "RawClient") -> Iterator[Any]:
    """A synchronous tikv_client.RawClient, or a TransactionClient, for one thread at a time.

    ``pd_address`` may name several members, separated by commas.
    """
    with start(_HOST, kind) as host:
        try:
            yield _Remote(host, 0).connect(pd_address.split(","))
        finally:
            host.kill()


def scan_all(client: Any, start: bytes, end: bytes | None) -> Iterator[list[tuple[bytes, bytes]]]:
    """Scan [start, end) in key order. Yields non-empty pages, each as long as the client allows."""
    while page := client.scan(start, end, SCAN_LIMIT):
        yield page
        if len(page) < SCAN_LIMIT:
            return
        start = page[-1][0] + b"\x00"
