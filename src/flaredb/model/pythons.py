"""The versions of Python that can run FlareDB's servers. Clients of a cluster also run on later ones (ADR 113)."""

from __future__ import annotations

import sys

from flaredb.model.errors import ConfigError

NEWEST_PYTHON = (3, 14)
"""The last one for which rocksdict has wheels."""

BINDING = "rocksdict"
_NEWEST = ".".join(map(str, NEWEST_PYTHON))
OTHER_PYTHON = (
    f"install FlareDB in an environment with Python {_NEWEST}, "
    f"as made by `pip install uv && uv venv --seed --python {_NEWEST} .venv-{_NEWEST}`"
)


def explain_missing_binding(subject: str) -> str:
    """Why ``subject`` cannot run without RocksDB's binding, and how to get that."""
    if sys.version_info[:2] <= NEWEST_PYTHON:
        return f"{subject} needs the package {BINDING}: install FlareDB again, with its dependencies"
    running = ".".join(map(str, sys.version_info[:2]))
    return f"{subject} needs Python 3.11 to {_NEWEST}, because {BINDING} has no wheel for {running}: {OTHER_PYTHON}"


def require_binding(subject: str, advice: str = "") -> None:
    """Check before servers are started with this Python. Errors: ConfigError, which ends with ``advice``."""
    if sys.version_info[:2] > NEWEST_PYTHON:
        from importlib.util import find_spec

        if find_spec(BINDING) is None:
            raise ConfigError(explain_missing_binding(subject) + advice)
