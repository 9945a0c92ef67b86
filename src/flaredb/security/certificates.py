"""Makes and reads certificates, for ``flaredb cert``, local clusters and the doctor.

All have P-256 keys, because their handshakes are several times cheaper than RSA's, and every extension that Python 3.13
and Go demand of an X.509 certificate.
"""

import ipaddress
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from flaredb.model.errors import ConfigError
from flaredb.security.files import replacing
from flaredb.support.lazy_dataclasses import dataclass

CA_CERT, CA_KEY = "ca.crt", "ca.key"
NODE = "node"
OWN_NAMES = ("localhost", "127.0.0.1", "::1")
"""Every node certificate has these names too, for tools on the same machine."""

CA_DAYS, NODE_DAYS, CLIENT_DAYS = 3_650, 1_825, 1_825
BACKDATED = timedelta(hours=1)
"""Certificates are valid from this long before they are made, for machines whose clocks are behind."""

ALWAYS = -1
"""In place of a number of days: valid whatever a clock says."""

_EARLIEST, _LATEST = datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
_NAME_LENGTH_MAX = 64
"""X.509 allows no longer common name."""


@dataclass(frozen=True, slots=True)
class CertificateFacts:
    """What a certificate says."""

    name: str
    """The common name."""

    alternative_names: tuple[str, ...]
    """DNS names, IP addresses and URIs."""

    is_ca: bool
    may_serve: bool
    """True if its owner may be a server, as stores and PD are."""

    valid_from: datetime
    valid_until: datetime


@dataclass(frozen=True, slots=True)
class _Authority:
    """A CA that can sign."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey

    @property
    def key_id(self) -> x509.AuthorityKeyIdentifier:
        """The identifier of this CA's key in the certificates that it signs."""
        try:
            own = self.certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        except x509.ExtensionNotFound:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)


def create_ca(directory: Path, days: int = CA_DAYS, *, overwrite: bool = False) -> None:
    """Make a certificate authority: ``ca.crt`` and ``ca.key`` in ``directory``.

    With ``overwrite``, the former certificates stay in ``ca.crt`` after the new one until they expire, so that
    processes accept certificates of both.

    Errors: ConfigError if there is one already, without ``overwrite``.
    """
    cert_path, key_path = directory / CA_CERT, directory / CA_KEY
    former = b""
    if cert_path.exists():
        if not overwrite:
            raise ConfigError(f"{cert_path} exists: --overwrite adds a new CA before it, and keeps it valid")
        former = b"".join(_pem(old) for old in _load_all(cert_path) if old.not_valid_after_utc > datetime.now(UTC))
    key = ec.generate_private_key(ec.SECP256R1())
    # Each CA has a name of its own: OpenSSL finds the issuer of a certificate by its name.
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"FlareDB CA {x509.random_serial_number():x}"[:24])])
    usage = _key_usage(is_ca=True)
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    certificate = (
        _builder(name, name, key.public_key(), days)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(key_id, critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(key_id), critical=False)
        .sign(key, hashes.SHA256())
    )
    _make_directory(directory)
    _write(key_path, _key_pem(key), 0o600)
    _write(cert_path, _pem(certificate) + former, 0o644)


def create_node(
    directory: Path,
    hosts: Sequence[str],
    *,
    name: str = "",
    days: int = NODE_DAYS,
    ca_directory: Path | None = None,
    overwrite: bool = False,
) -> None:
    """Make ``node.crt`` and ``node.key`` for a store or PD, and put the CA's certificate beside them.

    ``hosts`` are the names and IP addresses by which others connect to the process; ``name`` is the common name, by
    default the first host. ``ca_directory`` has the CA; None: ``directory``.

    Errors: ConfigError for an invalid name, if there is no CA, and if the files exist, without ``overwrite``.
    """
    if not hosts:
        raise ConfigError(
            "a node certificate names the hosts by which others connect to the process: give at least one"
        )
    alternatives = x509.SubjectAlternativeName([_general_name(host) for host in dict.fromkeys([*hosts, *OWN_NAMES])])
    uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    _issue(directory, NODE, name or hosts[0], uses, alternatives, days, ca_directory, overwrite)


def create_client(
    directory: Path,
    name: str,
    *,
    days: int = CLIENT_DAYS,
    ca_directory: Path | None = None,
    overwrite: bool = False,
) -> None:
    """Make ``client.NAME.crt`` and ``client.NAME.key``, and put the CA's certificate beside them.

    Errors: as ``create_node``.
    """
    if not name or "/" in name or name.startswith("."):
        raise ConfigError(f'"{name}" cannot be the name of a client: it becomes part of a file name')
    _issue(directory, f"client.{name}", name, [ExtendedKeyUsageOID.CLIENT_AUTH], None, days, ca_directory, overwrite)


def read_facts(path: Path) -> list[CertificateFacts]:
    """Read all certificates of a PEM file. Errors: ConfigError that names the file."""
    return [_facts(certificate) for certificate in _load_all(path)]


def facts_of_der(der: bytes) -> CertificateFacts:
    """Read a certificate in binary form, as a connection shows it. Errors: ValueError."""
    return _facts(x509.load_der_x509_certificate(der))


def is_signed_by(path: Path, ca_path: Path) -> bool:
    """True if one of the CAs in ``ca_path`` signed the first certificate in ``path``. Errors: ConfigError."""
    certificate = _load_all(path)[0]
    for authority in _load_all(ca_path):
        with suppress(ValueError, TypeError, InvalidSignature):
            certificate.verify_directly_issued_by(authority)
            return True
    return False


def _issue(
    directory: Path,
    stem: str,
    name: str,
    uses: Sequence[x509.ObjectIdentifier],
    alternatives: x509.SubjectAlternativeName | None,
    days: int,
    ca_directory: Path | None,
    overwrite: bool,
) -> None:
    if len(name) > _NAME_LENGTH_MAX:
        raise ConfigError(f'"{name}" is longer than the {_NAME_LENGTH_MAX} characters of a common name: give --name')
    cert_path, key_path = directory / f"{stem}.crt", directory / f"{stem}.key"
    if cert_path.exists() and not overwrite:
        raise ConfigError(f"{cert_path} exists: give another directory, or --overwrite to replace it")
    authority = _load_authority(ca_directory or directory)
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = (
        _builder(
            subject, authority.certificate.subject, key.public_key(), days, authority.certificate.not_valid_after_utc
        )
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(is_ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(authority.key_id, critical=False)
    )
    if alternatives is not None:
        builder = builder.add_extension(alternatives, critical=False)
    certificate = builder.sign(authority.key, hashes.SHA256())
    _make_directory(directory)
    _write(key_path, _key_pem(key), 0o600)
    _write(cert_path, _pem(certificate), 0o644)
    if ca_directory is not None and ca_directory != directory:
        _write(directory / CA_CERT, (ca_directory / CA_CERT).read_bytes(), 0o644)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, days: int, latest: datetime = _LATEST
) -> x509.CertificateBuilder:
    builder = x509.CertificateBuilder(issuer, subject, key, x509.random_serial_number())
    now = datetime.now(UTC)
    begins, ends = (_EARLIEST, _LATEST) if days == ALWAYS else (now - BACKDATED, now + timedelta(days=days))
    return builder.not_valid_before(begins).not_valid_after(min(ends, latest))


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        encipher_only=False,
        decipher_only=False,
    )


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host.strip("[]")))
    except ValueError:
        pass
    try:
        if not host or ":" in host or "/" in host or host.strip() != host:
            raise ValueError("write a name or an IP address, without a port")
        return x509.DNSName(host)
    except ValueError as error:
        raise ConfigError(f'"{host}" is not a host: {error}') from error


def _load_authority(directory: Path) -> _Authority:
    cert_path, key_path = directory / CA_CERT, directory / CA_KEY
    if not cert_path.exists():
        raise ConfigError(f"there is no {cert_path}: create a CA with flaredb cert create-ca, or give its directory")
    try:
        key = serialization.load_pem_private_key(key_path.read_bytes(), None)
    except FileNotFoundError as error:
        raise ConfigError(f"there is no {key_path}: the CA's key is needed to sign") from error
    except (OSError, ValueError, TypeError) as error:
        raise ConfigError(f"{key_path} cannot be read: {error}") from error
    if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
        raise ConfigError(f"{key_path} is neither an elliptic curve's key nor an RSA key")
    return _Authority(_load_all(cert_path)[0], key)


def _load_all(path: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except (OSError, ValueError) as error:
        raise ConfigError(f"{path} cannot be read as certificates: {error}") from error


def _facts(certificate: x509.Certificate) -> CertificateFacts:
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    alternatives: tuple[str, ...] = ()
    is_ca = may_serve = False
    with suppress(x509.ExtensionNotFound):
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        kinds = (x509.DNSName, x509.IPAddress, x509.UniformResourceIdentifier)
        alternatives = tuple(str(name.value) for name in found if isinstance(name, kinds))
    with suppress(x509.ExtensionNotFound):
        is_ca = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    with suppress(x509.ExtensionNotFound):
        uses = certificate.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        may_serve = ExtendedKeyUsageOID.SERVER_AUTH in uses
    return CertificateFacts(
        str(names[0].value) if names else "",
        alternatives,
        is_ca,
        may_serve and not is_ca,
        certificate.not_valid_before_utc,
        certificate.not_valid_after_utc,
    )


def _pem(certificate: x509.Certificate) -> bytes:
    return certificate.public_bytes(serialization.Encoding.PEM)


def _key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _make_directory(directory: Path) -> None:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)


def _write(path: Path, content: bytes, mode: int) -> None:
    """``mode`` is that of a new file. A key is never open to all, even if the former one was."""
    with replacing(path, mode, mode | 0o770) as file:
        file.buffer.write(content)
