"""Certificates of a cluster on this machine: one for its processes, one for its clients."""

import shlex
import ssl
from pathlib import Path

from flaredb.local.ports import HOST
from flaredb.security.rights import Owner
from flaredb.security.tls import TlsFiles
from flaredb.support.lazy_dataclasses import dataclass

CLIENT_NAME = "operator"
"""The name of the client certificate: its owner may give orders to PD."""


@dataclass(frozen=True, slots=True)
class LocalCertificates:
    """The files, all in ``directory``."""

    directory: Path

    @property
    def node(self) -> TlsFiles:
        """For PD and the stores."""
        return self._files("node")

    @property
    def client(self) -> TlsFiles:
        """For clients and commands."""
        return self._files(f"client.{CLIENT_NAME}")

    @property
    def environment(self) -> Path:
        """A file for shells that sets the variables for clients."""
        return self.directory / "env"

    def write_environment(self, pd_address: str) -> None:
        """Write ``environment``."""
        files = self.client
        variables = {
            "FLAREDB_URL": pd_address,
            "FLAREDB_CA": files.ca,
            "FLAREDB_CERT": files.cert,
            "FLAREDB_KEY": files.key,
        }
        lines = [f"export {name}={shlex.quote(value)}\n" for name, value in variables.items()]
        self.environment.write_text("".join(lines), encoding="utf-8")

    def make(self) -> None:
        """Make the certificates, unless they exist. Errors: ConfigError."""
        from flaredb.security import certificates

        if not Path(self.client.cert).exists():
            certificates.create_ca(self.directory, overwrite=True)
            certificates.create_node(self.directory, [HOST], overwrite=True)
            certificates.create_client(self.directory, CLIENT_NAME, overwrite=True)

    def renew(self) -> None:
        """Make certificates of a new CA, valid at any time, in place of the former ones. Errors: ConfigError."""
        from flaredb.security import certificates

        Path(self.client.ca).unlink(missing_ok=True)
        certificates.create_ca(self.directory, certificates.ALWAYS)
        certificates.create_node(self.directory, [HOST], days=certificates.ALWAYS, overwrite=True)
        certificates.create_client(self.directory, CLIENT_NAME, days=certificates.ALWAYS, overwrite=True)

    def owners(self) -> dict[bytes, Owner]:
        """Whom the certificates of ``make`` name, by their binary form. Errors: OSError."""
        owners = {self.node: Owner(HOST, (HOST, "localhost", "::1"), may_serve=True), self.client: Owner(CLIENT_NAME)}
        return {ssl.PEM_cert_to_DER_cert(Path(files.cert).read_text("ascii")): each for files, each in owners.items()}

    def settings(self, ca_key: str) -> dict[str, str]:
        """The section [security] of a server, which calls the CA's certificate ``ca_key``."""
        files = self.node
        return {ca_key: files.ca, "cert-path": files.cert, "key-path": files.key}

    def _files(self, stem: str) -> TlsFiles:
        paths = (self.directory / name for name in ("ca.crt", f"{stem}.crt", f"{stem}.key"))
        return TlsFiles(*map(str, paths))
