"""Combines a client's arguments, its URL and the environment into ClientOptions."""

import os
from collections.abc import Iterable
from dataclasses import fields, replace
from typing import Any, TypedDict

from flaredb.client.core.address import URL_VARIABLE, read_addresses
from flaredb.client.core.limits import ClientOptions, DefaultEndpoints, Timeout, check_timeout
from flaredb.model.errors import ConfigError
from flaredb.security.tls import Tls, TlsFiles

TLS_VARIABLES = {"ca": "FLAREDB_CA", "cert": "FLAREDB_CERT", "key": "FLAREDB_KEY"}
"""Environment variables with the paths of the certificates, by option."""


class ConnectOptions(TypedDict, total=False):
    """Named arguments of clients, as flaredb.Client documents them."""

    timeout: Timeout
    cf: str | None
    idempotent: bool | None
    options: ClientOptions | None
    ca: str | None
    cert: str | None
    key: str | None


def client_options(
    addresses: str | Iterable[str] | None,
    timeout: Timeout,
    cf: str | None,
    idempotent: bool | None,
    options: ClientOptions | None,
    ca: str | None = None,
    cert: str | None = None,
    key: str | None = None,
) -> ClientOptions:
    """The options of a client. Arguments override the URL, and the URL overrides ``options``.

    If neither names an address, FLAREDB_URL gives it, and whatever else ``options`` leaves at its default.
    A certificate file that none of them names is taken from its environment variable.

    Errors: ConfigError, TypeError, ValueError.
    """
    chosen = options or ClientOptions()
    if addresses is None and isinstance(chosen.endpoints, DefaultEndpoints):
        addresses = os.environ.get(URL_VARIABLE) or None
        own = {each.name: value for each in fields(chosen) if (value := getattr(chosen, each.name)) != each.default}
        chosen = replace(read_addresses(addresses, chosen), **own)
    else:
        chosen = read_addresses(addresses, chosen)
    arguments = {"ca": ca, "cert": cert, "key": key}
    changes: dict[str, Any] = {
        name: arguments[name] or getattr(chosen, name) or os.environ.get(variable, "")
        for name, variable in TLS_VARIABLES.items()
    }
    _check_certificates(changes)
    if timeout is not None:
        changes["timeout_ms"] = check_timeout(timeout, chosen)
    if cf is not None:
        changes["cf"] = cf
    if idempotent is not None:
        changes["idempotent"] = idempotent
    chosen = replace(chosen, **changes)
    if not chosen.ca and "https://" in str(addresses):
        raise ConfigError(f"{addresses}: https needs certificates: name the files of ca, cert and key")
    return chosen


def _check_certificates(paths: dict[str, str]) -> None:
    """Errors: ConfigError for a client's certificate without its key or the CA, or a key without its certificate."""
    missing = [f"{name} ({TLS_VARIABLES[name]})" for name, path in paths.items() if not path]
    if missing and (paths["cert"] or paths["key"]):
        raise ConfigError(f"TLS needs three files: ca, cert and key; name also {' and '.join(missing)}")


def tls_of(options: ClientOptions) -> Tls:
    """The certificates that the options name. They are read when the first connection is made."""
    return Tls(TlsFiles(options.ca, options.cert, options.key))
