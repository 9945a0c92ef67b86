"""Measures this machine and its network. Nothing here has a lasting effect."""

import errno
import os
import resource
import shutil
import socket
import tempfile
import time
from importlib import metadata
from pathlib import Path

from flaredb.cli.doctor.judge_addresses import Dialled, Port
from flaredb.model.address import Address
from flaredb.server.listening import bind

DIAL_TIMEOUT_S = 1.5
SYNC_ROUNDS = 20
SYNC_BYTES = 4_096
SYNC_PATIENCE_S = 5.0
"""Stop measuring syncs after this long, so that a slow disk does not delay the command."""

PACKAGES = ("protobuf", "rocksdict", "uvloop", "aiohttp", "msgspec")


def try_port(address: str) -> Port:
    """Try to listen there, and stop at once."""
    try:
        with bind(Address.given(address)) as trial:
            trial.listen()
    except socket.gaierror:
        return Port.UNKNOWN_HOST
    except OSError as error:
        known = {errno.EADDRINUSE: Port.TAKEN, errno.EACCES: Port.FORBIDDEN, errno.EADDRNOTAVAIL: Port.NOT_HERE}
        return known.get(error.errno or 0, Port.TAKEN)
    return Port.FREE


def dial(address: str, timeout_s: float = DIAL_TIMEOUT_S) -> Dialled:
    """Connect to an address and close the connection."""
    try:
        with socket.create_connection(Address.given(address), timeout_s):
            return Dialled.CONNECTED
    except socket.gaierror:
        return Dialled.UNKNOWN_HOST
    except ConnectionRefusedError:
        return Dialled.REFUSED
    except OSError:
        return Dialled.SILENT


def own_address_towards(host: str) -> str:
    """This machine's address on the route to ``host``; "" if it cannot be found. Nothing is sent."""
    try:
        family, kind, _, _, where = socket.getaddrinfo(host, 9, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind) as trial:
            trial.connect(where)
            return str(trial.getsockname()[0])
    except OSError:
        return ""


def existing_part(path: Path) -> Path:
    """The directory itself, or its nearest existing parent."""
    path = path.absolute()
    while not path.is_dir():
        path = path.parent
    return path


def sync_seconds(directory: Path) -> list[float]:
    """Measure how long small synced writes take in a directory. Errors: OSError if it is not writable."""
    samples: list[float] = []
    end_s = time.monotonic() + SYNC_PATIENCE_S
    with tempfile.NamedTemporaryFile(prefix=".flaredb-doctor-", dir=directory) as file:
        while len(samples) < SYNC_ROUNDS and (time.monotonic() < end_s or not samples):
            os.write(file.fileno(), bytes(SYNC_BYTES))
            began_s = time.perf_counter()
            getattr(os, "fdatasync", os.fsync)(file.fileno())
            samples.append(time.perf_counter() - began_s)
    return samples


def disk_bytes(directory: Path) -> tuple[int, int]:
    """Free and total bytes of a directory's file system."""
    usage = shutil.disk_usage(directory)
    return usage.free, usage.total


def open_files() -> int:
    """The hard limit of open files; -1 means none."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return -1 if hard == resource.RLIM_INFINITY else hard


def packages() -> tuple[dict[str, str], dict[str, str]]:
    """The minimum versions and the installed versions of the needed packages, by name."""
    required = dict.fromkeys(PACKAGES, "")
    try:
        needs = metadata.requires("flaredb") or []
    except metadata.PackageNotFoundError:
        needs = []
    for need in needs:
        name, _, least = need.partition(";")[0].strip().partition(">=")
        if name in required:
            required[name] = least.strip()
    installed = {}
    for name in required:
        try:
            installed[name] = metadata.version(name)
        except metadata.PackageNotFoundError:
            continue
    return required, installed
