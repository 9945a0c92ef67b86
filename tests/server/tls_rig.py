"""Certificates of every kind with which somebody may knock, made once for a test run."""

import contextlib
import functools
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from flaredb.security import certificates
from flaredb.security.certificates import create_ca, create_client, create_node
from flaredb.security.tls import Tls, TlsFiles

_DIRECTORY = tempfile.TemporaryDirectory(prefix="flaredb-test-tls-")


@functools.cache
def own() -> Path:
    """A directory with certificates of one CA: node, client.app, client.operator, client.expired."""
    directory = Path(_DIRECTORY.name) / "own"
    create_ca(directory)
    create_node(directory, ["127.0.0.1"])
    create_client(directory, "app")
    create_client(directory, "operator")
    with long_ago():
        create_client(directory, "expired", days=1)
    return directory


@functools.cache
def foreign() -> Path:
    """A directory with certificates of another CA: node and client.app."""
    directory = Path(_DIRECTORY.name) / "foreign"
    create_ca(directory)
    create_node(directory, ["127.0.0.1"])
    create_client(directory, "app")
    return directory


@contextlib.contextmanager
def long_ago() -> Iterator[None]:
    """Certificates are made as if it were a month ago."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(certificates, "datetime", _LongAgo)
        yield


class _LongAgo(datetime):
    """A clock that is a month behind."""

    @classmethod
    def now(cls, tz: object = None) -> datetime:  # type: ignore[override]
        return datetime.now(UTC) - timedelta(days=30)


def tls_of(name: str, directory: Path | None = None) -> Tls:
    """The certificates of "node", "client.app" and so on; "": a client that trusts the CA and shows none."""
    directory = directory or own()
    if not name:
        return Tls(TlsFiles(str(own() / "ca.crt")))
    return Tls(TlsFiles(str(own() / "ca.crt"), str(directory / f"{name}.crt"), str(directory / f"{name}.key")))
