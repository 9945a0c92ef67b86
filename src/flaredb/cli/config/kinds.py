"""Finds out whether a configuration file is for a store or for PD."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from flaredb.model.errors import ConfigError
from flaredb.server.settings.settings import PdSettings, StoreSettings, load_pd_settings, load_store_settings
from flaredb.server.settings.toml_file import read_toml

Settings = StoreSettings | PdSettings
KINDS = ("store", "pd")
NAMES = {"store": "a store", "pd": "PD"}


def load(kind: str, path: Path | None, overrides: Mapping[str, Any] | None = None) -> Settings:
    """Load the settings of a store or PD from a file. Errors: ConfigError with the file's name."""
    try:
        return _load(kind, path, overrides or {})
    except ConfigError as error:
        if path is None or str(path) in str(error):
            raise
        raise ConfigError(f"{path}: {error}") from error


def _load(kind: str, path: Path | None, overrides: Mapping[str, Any]) -> Settings:
    if kind == "store":
        return load_store_settings(path, overrides)
    if "profile" in overrides:
        raise ConfigError("PD has no profiles: leave --profile out, or add --for store")
    return load_pd_settings(path, {})


def kinds_of(path: Path) -> list[str]:
    """The kinds of servers that accept this file.

    Errors: ConfigError if the file cannot be read or no kind accepts it. The message is then for the kind that has more
    of the file's sections.
    """
    tables = read_toml(path)
    found: list[str] = []
    complaints: dict[str, ConfigError] = {}
    for kind in KINDS:
        try:
            load(kind, path)
        except ConfigError as error:
            complaints[kind] = error
        else:
            found.append(kind)
    if not found:
        raise complaints[max(KINDS, key=lambda kind: _known(kind, tables))]
    return found


def _known(kind: str, tables: Mapping[str, Any]) -> int:
    sections = (StoreSettings() if kind == "store" else PdSettings()).to_dict()
    return sum(section in sections for section in tables)
