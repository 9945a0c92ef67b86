"""Tells the path of a database from the address of a cluster."""

import os
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING

from flaredb.model.errors import ConfigError

if TYPE_CHECKING:
    from flaredb.client.core.limits import ClientOptions

_WITH_PORT = re.compile(r"[^/\\]+:\d+/?(\?.*)?|[^/\\]+:\d+,[^/\\]*")
_LIKE_HOSTS = re.compile(r"localhost|[\d.]+\.\d+|[^/]*[,:][^/]*")
_URL_AS_PATH = re.compile(r"(flaredb|tikv|https?):/")
_LIKE_HOST_NAME = re.compile(r"localhost|pd-?\d*|.+:\d+|([\w-]+\.)+[a-z]{2,}\.?|(\d+\.){3}\d+", re.IGNORECASE)
_LIKE_FILE_NAME = re.compile(
    r".*\.(\w*db|flare|data?|database|dir|kv|store|cache|sqlite|tmp|bak|old|new)", re.IGNORECASE
)


def is_spelled_as_path(text: str) -> bool:
    """True for text that can only be a path: no address begins like this."""
    return text.startswith(("/", ".", "~"))


def path_of(given: object, options: ClientOptions | None = None) -> str | None:
    """The path that the argument of ``flaredb.open`` names; None if it names a cluster.

    Errors: ConfigError for text that could be either, because a wrong guess would put data in the wrong place.
    """
    if given is None:
        return _path_in_environment(options)
    if isinstance(given, os.PathLike):
        path = os.fsdecode(given)
        if _URL_AS_PATH.match(path):
            raise ConfigError(f"{path} looks like a URL that was converted to a Path: pass a URL as a str")
        return path
    if isinstance(given, bytes) or not isinstance(given, Iterable):
        raise TypeError(
            f"the location of a database must be a path or a URL, as a str or Path, not {type(given).__name__}"
        )
    if not isinstance(given, str):
        return None
    if is_spelled_as_path(given):
        return given
    if "://" in given:
        return None
    if not given.strip():
        raise ConfigError(
            'the location of the database is empty: write a path such as "./shop", or a URL such as "flaredb://pd1"'
        )
    if given == ":memory:":
        raise ConfigError("a database in memory is flaredb.testing.MemoryDatabase()")
    has_port = _WITH_PORT.fullmatch(given.strip())
    if has_port and not os.path.isdir(given):
        return None
    if has_port or _LIKE_HOSTS.fullmatch(given) or _URL_AS_PATH.match(given) or _may_mean_host(given):
        raise ConfigError(
            f"{given!r} could be a path or an address: write ./{given} for a directory, or flaredb://HOST for a cluster"
        )
    return given


def _may_mean_host(path: str) -> bool:
    first = path.strip().partition("/")[0]
    if any(first == os.environ.get(name, "").strip().rstrip("/") for name in ("FLAREDB_URL", "FLAREDB_PD")):
        return True  # there the same text is a host
    return bool(_LIKE_HOST_NAME.fullmatch(first)) and not _LIKE_FILE_NAME.fullmatch(first) and not os.path.isdir(first)


def _path_in_environment(options: ClientOptions | None) -> str | None:
    from flaredb.client.core.address import URL_VARIABLE  # a launch by path does not wait for these
    from flaredb.client.core.limits import DefaultEndpoints

    named = os.environ.get(URL_VARIABLE, "")
    is_asked = options is None or isinstance(options.endpoints, DefaultEndpoints)
    return named if is_asked and is_spelled_as_path(named) else None
