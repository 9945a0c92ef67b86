"""TLS for every connection of a process: the certificates, read again when their files change.

A process has one ``Tls``. Whatever connects or listens takes its context from there at each handshake, so that new
files count from the next connection on, and existing connections continue.
"""

import logging
import os
import ssl
from dataclasses import field
from functools import lru_cache
from typing import Any

from flaredb.model.errors import ConfigError
from flaredb.support.lazy_dataclasses import dataclass

ALPN = ["http/1.1", "h2"]
"""Protocols that a server selects, the preferred first. gRPC clients offer only h2, and refuse a server that does not
select it. Clients that offer both ask for HTTP pages, which are served by HTTP/1.1."""

HANDSHAKE_SECONDS = 10.0
"""Time for a TLS handshake."""

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class TlsFiles:
    """Paths of PEM files. All empty: no TLS."""

    ca: str = ""
    """Certificates of the authorities whose certificates are accepted."""

    cert: str = ""
    """This process's own certificate."""

    key: str = ""
    """Its private key."""

    def __bool__(self) -> bool:
        return bool(self.ca or self.cert or self.key)


@dataclass(frozen=True, slots=True)
class _Loaded:
    """The contexts made from one state of the files."""

    times: tuple[Any, ...]
    ca: bytes
    cert: bytes
    key: bytes
    client: ssl.SSLContext
    grpc: ssl.SSLContext
    server: ssl.SSLContext | None


@dataclass(slots=True, eq=False)
class Tls:
    """The certificates of a process. False without any."""

    files: TlsFiles = field(default_factory=TlsFiles)
    _loaded: _Loaded | None = None
    _refused: tuple[Any, ...] = ()
    """State of the files that were last found unusable, so that they are logged once only."""

    def __bool__(self) -> bool:
        return bool(self.files)

    def check(self) -> None:
        """Load the files. Errors: ConfigError that names the file and what to change."""
        self._loaded = _load(self.files, _times(self.files))

    def client_context(self) -> ssl.SSLContext | None:
        """The context for connecting to other processes; None without TLS. Errors: ConfigError."""
        return self._current().client if self.files else None

    def grpc_context(self) -> ssl.SSLContext | None:
        """Like client_context, and asks for HTTP/2. It is another object once the files have changed."""
        return self._current().grpc if self.files else None

    def server_context(self) -> ssl.SSLContext:
        """The context for accepting connections, which must show a certificate. Errors: ConfigError."""
        context = self._current().server
        assert context is not None, "a server has a certificate"
        return context

    def pem(self) -> tuple[bytes, bytes, bytes]:
        """The contents of ca, cert and key. Errors: ConfigError."""
        loaded = self._current()
        return loaded.ca, loaded.cert, loaded.key

    def valid_until_s(self) -> float:
        """Unix time at which this process's certificate expires. Errors: ConfigError."""
        return _valid_until_s(self._current().cert)

    def _current(self) -> _Loaded:
        """Load the files again if they have changed. Files that cannot be used are logged once and change nothing."""
        if self._loaded is None:
            self.check()
            assert self._loaded is not None
            return self._loaded
        times = _times(self.files)
        if times not in (self._loaded.times, self._refused):
            try:
                self._loaded = _load(self.files, times)
                log.info("new certificates are in use: %s", self.files.cert or self.files.ca)
            except ConfigError as error:
                self._refused = times
                log.warning("new certificates cannot be used, so the former ones stay: %s", error)
        return self._loaded


@lru_cache(maxsize=1)
def _valid_until_s(certificate: bytes) -> float:
    from cryptography import x509  # loads slowly

    return x509.load_pem_x509_certificates(certificate)[0].not_valid_after_utc.timestamp()


def _times(files: TlsFiles) -> tuple[Any, ...]:
    """What changes when a file is replaced or written; None stands for a missing file."""
    found: list[Any] = []
    for path in (files.ca, files.cert, files.key):
        try:
            stat = os.stat(path)
            found.append((stat.st_ino, stat.st_mtime_ns, stat.st_size))
        except OSError:
            found.append(None)
    return tuple(found)


@lru_cache(maxsize=1)  # PD and the store of a directory have the same files
def _load(files: TlsFiles, times: tuple[Any, ...]) -> _Loaded:
    if not files.ca:
        raise ConfigError("TLS needs the certificate of the CA too")
    if bool(files.cert) != bool(files.key):
        raise ConfigError("a certificate and its key belong together: give both, or neither")
    client = _context(files, ssl.PROTOCOL_TLS_CLIENT)
    grpc = _context(files, ssl.PROTOCOL_TLS_CLIENT)
    grpc.set_alpn_protocols(["h2"])
    server = None
    if files.cert:
        server = _context(files, ssl.PROTOCOL_TLS_SERVER)
        server.verify_mode = ssl.CERT_REQUIRED
        server.set_alpn_protocols(ALPN)
        # Without session tickets every connection shows its certificate, also after the CA was changed.
        server.num_tickets = 0
        server.options |= ssl.OP_NO_TICKET
    return _Loaded(times, _read(files.ca), _read(files.cert), _read(files.key), client, grpc, server)


def _context(files: TlsFiles, protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_verify_locations(files.ca)
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(f"{files.ca} cannot be read as certificates of a CA: {_reason(error)}") from error
    if files.cert:
        try:
            context.load_cert_chain(files.cert, files.key, password=_no_password)
        except (OSError, ssl.SSLError, ValueError) as error:
            raise ConfigError(f"{files.cert} with {files.key} cannot be used: {_reason(error)}") from error
    return context


def _read(path: str) -> bytes:
    if not path:
        return b""
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from error


def _no_password() -> str:
    """OpenSSL would ask for it on the terminal."""
    raise ValueError("the key is encrypted: store it without a password, readable by this user only")


def _reason(error: Exception) -> str:
    if isinstance(error, ssl.SSLError):
        known = {"KEY_VALUES_MISMATCH": "the key does not belong to the certificate"}
        return known.get(error.reason or "", error.reason or str(error))
    return error.strerror or str(error) if isinstance(error, OSError) else str(error)


NO_TLS = Tls()
"""Connections without TLS."""
