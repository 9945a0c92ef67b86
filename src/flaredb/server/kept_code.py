"""Lets a running server survive that FlareDB is replaced or removed on disk, although it loads some modules late.

Those of FlareDB are read into memory at the start, which is much quicker than importing them. The libraries that they
need cannot be kept like that. A server of a cluster imports them before it serves, and the servers of a directory once
they have run for longer than a short program (docs/design/deploy.md#directories).
"""

import contextlib
import importlib
import os
import sys
import threading
from importlib.machinery import ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType

import flaredb

LIBRARIES = (
    "aiohttp.web",
    "cryptography.x509",
    "cryptography.hazmat.primitives.ciphers.aead",
    "cryptography.hazmat.primitives.kdf.hkdf",
    "cryptography.hazmat.primitives.serialization",
    "http.client",
)
LIBRARIES_AFTER_S = 5.0

NOT_FOR_SERVERS = frozenset({"__pycache__", "cli", "integrations", "recipes", "sim", "testing"})
_PAGE_SUFFIXES = (".html", ".css", ".js", ".svg")

_ROOT = os.path.dirname(flaredb.__file__)
_kept: dict[str, bytes] = {}
"""The content of files, by path."""


def keep_code() -> None:
    """From now on this process imports FlareDB as it is now."""
    if _Finder in sys.meta_path:
        return
    loaded = {getattr(module, "__file__", None) for name, module in [*sys.modules.items()] if name[:8] == "flaredb."}
    for directory, below, names in os.walk(_ROOT):
        below[:] = set(below) - NOT_FOR_SERVERS
        for name in names:
            path = f"{directory}/{name}"
            if name.endswith((".py", *_PAGE_SUFFIXES)) and path not in loaded and (content := _read(path)) is not None:
                _kept[path] = content
    sys.meta_path.insert(0, _Finder)


def import_libraries_later() -> None:
    """For a process whose start a program waits for. On a busy machine, calls are slow while the imports run."""
    later = threading.Timer(LIBRARIES_AFTER_S, import_libraries)
    later.name, later.daemon = "libraries", True
    later.start()


def import_libraries() -> None:
    """One that cannot be imported is reported when it is needed."""
    for name in LIBRARIES:
        with contextlib.suppress(Exception):
            importlib.import_module(name)


def files_in(directory: Path) -> dict[str, bytes]:
    """The files of a page that belongs to FlareDB, by name. Errors: OSError."""
    kept = {Path(path).name: content for path, content in _kept.items() if Path(path).parent == directory}
    return kept or {file.name: file.read_bytes() for file in directory.iterdir()}


def _read(path: str) -> bytes | None:
    try:
        with open(path, "rb", buffering=0) as file:
            return file.readall()
    except OSError:
        return None


class _Finder:
    """Finds the modules whose files have changed. The others are imported as usual, from their bytecode."""

    @staticmethod
    def find_spec(name: str, _path: object = None, _target: object = None) -> ModuleSpec | None:
        if name.startswith("flaredb."):
            stem = os.path.join(_ROOT, *name.split(".")[1:])
            for path in (f"{stem}/__init__.py", f"{stem}.py"):
                if path in _kept and _read(path) != _kept[path]:
                    return spec_from_file_location(name, path, loader=_Loader(name, path))
        return None


class _Loader(SourceFileLoader):
    def get_code(self, _name: str) -> CodeType:
        return self.source_to_code(_kept[self.path], self.path)
