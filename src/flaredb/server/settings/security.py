"""[security]: certificates, who may connect, and from where without TLS. Shared by stores and PD."""

import ipaddress
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Literal

from flaredb.model.address import Address
from flaredb.model.errors import ConfigError
from flaredb.model.sections import Section
from flaredb.security.rights import AllowLists
from flaredb.security.tls import NO_TLS, Tls, TlsFiles
from flaredb.server.listener_access import LocalClient, Networks, Security
from flaredb.server.observe.log_format import Redaction


class SecuritySettings(Section, frozen=True, kw_only=True):
    """[security]: TLS, and who may connect. Give all three files or none; see docs/reference/security.md."""

    cert_path: str = ""
    """This process's certificate (PEM), for connections in both directions. Read again when the file changes."""

    key_path: str = ""
    """The certificate's private key (PEM)."""

    cert_allowed_cn: tuple[str, ...] = ()
    """Common names of the certificates that may connect as clients, compared exactly. If this list and cert-allowed-san
    are empty, every certificate of the CA may connect."""

    cert_allowed_san: tuple[str, ...] = ()
    """The same for subject alternative names: DNS names, IP addresses and URIs."""

    cert_allowed_stores: tuple[str, ...] = ()
    """Common or alternative names of the certificates that may act as stores. Empty: every server certificate of the
    CA."""

    cert_allowed_pd: tuple[str, ...] = ()
    """The same for members of PD."""

    cert_allowed_operators: tuple[str, ...] = ("operator",)
    """The same for operators, who may change the cluster through PD. PD's members always may."""

    allow_plain_from: tuple[str, ...] = ()
    """Networks, such as 10.0.0.0/8, from which connections without TLS are still accepted, with all rights. Use it
    while a cluster switches to TLS. "local" is this machine."""

    allow_plain_clients_from: tuple[str, ...] = ()
    """The same, but only with the rights of clients. Use it for clients that do not support TLS, such as the official
    Python client."""

    dial_plain: bool = False
    """Connect to other processes without TLS, as long as some of them have no certificates yet. Use it in the first
    step of the switch to TLS."""

    insecure: bool = False
    """Allow addresses that other machines can reach although there are no certificates: everyone who reaches them can
    read, change and delete all data."""

    redact_info_log: bool | Literal["on", "off", "marker"] = True
    """Keep keys and values of users out of the log: true or "on" shows them as "?", "marker" between ‹ and ›, so that a
    tool can remove them, false or "off" as they are. TiKV: false."""

    @property
    def redaction(self) -> Redaction:
        """``redact_info_log`` as one of three words."""
        given = self.redact_info_log
        return given if isinstance(given, str) else "on" if given else "off"

    @property
    def ca(self) -> str:
        """Path of the CA's certificate."""
        raise NotImplementedError

    @property
    def files(self) -> TlsFiles:
        """The three files."""
        return TlsFiles(self.ca, self.cert_path, self.key_path)

    @property
    def has_tls(self) -> bool:
        """True if connections use TLS."""
        return bool(self.ca)

    def validate(self) -> None:
        """Raise ConfigError for files of which some are missing, and for networks that cannot be read."""
        given = {"the CA's certificate": self.ca, "cert-path": self.cert_path, "key-path": self.key_path}
        if any(given.values()) and not all(given.values()):
            missing = ", ".join(name for name, path in given.items() if not path)
            raise ConfigError(f"[security] needs all three files, or none: {missing} is missing")
        for name in ("allow_plain_from", "allow_plain_clients_from"):
            _networks(f"security.{name.replace('_', '-')}", getattr(self, name), ())

    def check_public(self, listeners: Mapping[str, str]) -> None:
        """Raise ConfigError if other machines can reach a listener without certificates, unless ``insecure`` is set.

        ``listeners`` is host:port by setting.
        """
        if self.has_tls or self.insecure:
            return
        for setting, address in listeners.items():
            if not _is_loopback(Address.given(address).host):
                raise ConfigError(
                    f"{setting} = {address} can be reached by other machines, and without certificates everyone there "
                    "can read and delete all data: set up TLS (docs/reference/security.md), or allow it with --insecure"
                )

    def load(self, own_hosts: Iterable[str], local_client: LocalClient | None = None) -> Security:
        """Read the certificates. ``own_hosts`` are the hosts that this process listens on.

        Errors: ConfigError that names the file.
        """
        tls = Tls(self.files)
        if tls:
            tls.check()
        if tls and local_client is None:  # a directory makes its own certificates
            self._check_is_node()
        hosts = tuple(own_hosts)
        return Security(
            tls,
            NO_TLS if self.dial_plain else tls,
            AllowLists(
                self.cert_allowed_cn,
                self.cert_allowed_san,
                self.cert_allowed_stores,
                self.cert_allowed_pd,
                self.cert_allowed_operators,
            ),
            _networks("security.allow-plain-from", self.allow_plain_from, hosts),
            _networks("security.allow-plain-clients-from", self.allow_plain_clients_from, hosts),
            local_client=local_client,
        )

    def _check_is_node(self) -> None:
        """Raise ConfigError if the other nodes would take this process for a client."""
        from flaredb.security.certificates import read_facts  # loads slowly, and plain processes do not need it

        if not (self.cert_allowed_stores or self.cert_allowed_pd or read_facts(Path(self.cert_path))[0].may_serve):
            raise ConfigError(
                f"{self.cert_path} is not a node's certificate, because it lacks the extended key usage serverAuth: "
                "issue one with serverAuth and clientAuth, as flaredb cert create-node does"
            )


class StoreSecuritySettings(SecuritySettings, frozen=True, kw_only=True):
    """[security]: TLS, and who may connect. Give all three files or none; see docs/reference/security.md."""

    ca_path: str = ""
    """Certificates (PEM) of the CAs whose certificates are accepted."""

    @property
    def ca(self) -> str:
        """Path of the CA's certificate."""
        return self.ca_path


class PdSecuritySettings(SecuritySettings, frozen=True, kw_only=True):
    """[security]: TLS, and who may connect. Give all three files or none; see docs/reference/security.md."""

    cacert_path: str = ""
    """Certificates (PEM) of the CAs whose certificates are accepted. In a store's file this key is called ca-path."""

    @property
    def ca(self) -> str:
        """Path of the CA's certificate."""
        return self.cacert_path


def _networks(setting: str, given: Iterable[str], own_hosts: Iterable[str]) -> Networks:
    found: list[ipaddress.IPv4Network | ipaddress.IPv6Network] = []
    for text in given:
        if text == "local":
            found += [ipaddress.ip_network("127.0.0.0/8"), ipaddress.ip_network("::1/128")]
            found += [ipaddress.ip_network(host) for host in own_hosts if _is_number(host)]
            continue
        try:
            found.append(ipaddress.ip_network(text))
        except ValueError as error:
            raise ConfigError(
                f'{setting}: "{text}" is not a network: write "local", or one such as 10.0.0.0/8'
            ) from error
    return tuple(found)


def _is_loopback(host: str) -> bool:
    return host.lower() == "localhost" or (_is_number(host) and ipaddress.ip_address(host).is_loopback)


def _is_number(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return not Address(host, 0).is_wildcard
