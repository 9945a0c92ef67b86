"""The versions of Python that can run FlareDB's servers. Clients of a cluster also run on later ones.

See docs/design/disks.md#the-binding.
"""

import os
import sys

from flaredb.model.errors import ConfigError

NEWEST_PYTHON = (3, 14)
"""The last one for which rocksdict has wheels."""

BINDING = "rocksdict"
_NEWEST = ".".join(map(str, NEWEST_PYTHON))
_UV_CACHES = ("archive-v", "builds-v", "environments-v")
"""The folders in which uv makes the environments of ``uvx``, of ``uv run --with`` and of scripts."""


def explain_switch() -> str:
    """How to get a Python for servers, with the tool that has made this environment."""
    from pathlib import Path
    from shlex import quote

    prefix, python, new = Path(sys.prefix), f"--python {_NEWEST}", f".venv-{_NEWEST}"
    if (prefix / "uv-receipt.toml").exists():
        return f"run `uv tool upgrade {python} {quote(prefix.name)}`"
    if (prefix / "pipx_metadata.json").exists():
        return f"run `pipx reinstall {python} --fetch-missing-python {quote(prefix.name)}`"
    if prefix.parent.name.startswith(_UV_CACHES):
        return f"add `{python}` after `uvx` or `uv run`, and let any requires-python allow {_NEWEST}"
    settings = prefix / "pyvenv.cfg"
    is_of_uv = settings.exists() and b"\nuv = " in settings.read_bytes()
    if is_of_uv and ("UV_PROJECT_ENVIRONMENT" in os.environ or (prefix.parent / "uv.lock").exists()):
        return (
            f'let pyproject.toml allow it, as with requires-python = ">={_NEWEST}", '
            f"and run `uv python pin {_NEWEST} && uv sync`"
        )
    install = f". {new}/bin/activate && {'uv ' * is_of_uv}pip install {quote(_source())}"
    return f"run `{'uv venv' if is_of_uv else 'pip install uv && uv venv --seed'} {python} {new} && {install}`"


def _source() -> str:
    """What this FlareDB was installed from, as its installer has recorded it (PEP 610)."""
    import json
    from importlib.metadata import distributions
    from urllib.parse import unquote

    for found in distributions(name="flaredb"):
        origin = json.loads(found.read_text("direct_url.json") or "{}")
        url: str = origin.get("url", "")
        if repository := origin.get("vcs_info"):
            return f"{repository['vcs']}+{url}@{repository['commit_id']}"
        if url:
            return unquote(url.removeprefix("file://")) if url.startswith("file://") else url
    return "/path/to/flaredb"


def explain_missing_binding(subject: str) -> str:
    """Why ``subject`` cannot run without RocksDB's binding, and how to get that."""
    if sys.version_info[:2] <= NEWEST_PYTHON:
        return f"{subject} needs the package {BINDING}: install FlareDB again, with its dependencies"
    running = ".".join(map(str, sys.version_info[:2]))
    return (
        f"{subject} needs Python {_NEWEST}, because {BINDING} has no wheel for {running}. "
        f"To switch to {_NEWEST}, {explain_switch()}"
    )


def require_binding(subject: str, advice: str = "") -> None:
    """Check before servers are started with this Python. Errors: ConfigError, which ends with ``advice``."""
    if sys.version_info[:2] > NEWEST_PYTHON:
        from importlib.util import find_spec

        if find_spec(BINDING) is None:
            raise ConfigError(explain_missing_binding(subject) + advice)
