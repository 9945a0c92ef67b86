"""Certificates that ``flaredb cert`` makes, judged by OpenSSL with the strict rules of Python 3.13."""

import ssl
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

from flaredb.model.errors import ConfigError
from flaredb.security.certificates import create_ca, create_client, create_node, is_signed_by, read_facts
from flaredb.server.settings.security import StoreSecuritySettings


def shake_hands(server_files: Path, client_files: Path, client_name: str, host: str) -> None:
    """A mutual handshake in memory. Errors: ssl.SSLError, with which either end refuses the other."""
    contexts = []
    for protocol, directory, name in (
        (ssl.PROTOCOL_TLS_SERVER, server_files, "node"),
        (ssl.PROTOCOL_TLS_CLIENT, client_files, client_name),
    ):
        context = ssl.SSLContext(protocol)
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
        context.load_verify_locations(directory / "ca.crt")
        context.load_cert_chain(directory / f"{name}.crt", directory / f"{name}.key")
        contexts.append(context)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        contexts[0].wrap_bio(to_server, to_client, server_side=True),
        contexts[1].wrap_bio(to_client, to_server, server_hostname=host),
    ]
    for _ in range(4):
        for end in reversed(ends):
            try:
                end.do_handshake()
            except ssl.SSLWantReadError:
                continue


@pytest.mark.thorough
@pytest.mark.parametrize("host", ["10.0.0.7", "store-7.example", "localhost", "127.0.0.1", "::1"])
def test_strict_rules_accept_them(host: str, tmp_path: Path) -> None:
    create_ca(tmp_path)
    create_node(tmp_path, ["10.0.0.7", "store-7.example"])
    create_client(tmp_path, "app")
    shake_hands(tmp_path, tmp_path, "client.app", host)
    shake_hands(tmp_path, tmp_path, "node", host)
    with pytest.raises(ssl.SSLCertVerificationError, match=r"10\.0\.0\.8"):
        shake_hands(tmp_path, tmp_path, "client.app", "10.0.0.8")


def test_a_client_certificate_is_for_no_server(tmp_path: Path) -> None:
    create_ca(tmp_path)
    create_client(tmp_path, "app")
    for kind in ("crt", "key"):
        (tmp_path / f"client.app.{kind}").rename(tmp_path / f"node.{kind}")
    create_client(tmp_path, "other")
    with pytest.raises(ssl.SSLCertVerificationError):
        shake_hands(tmp_path, tmp_path, "client.other", "localhost")


def test_files_and_what_they_say(tmp_path: Path) -> None:
    ca, machine = tmp_path / "ca", tmp_path / "machine"
    create_ca(ca)
    create_node(machine, ["h1"], name="store-1", ca_directory=ca, days=7)
    assert sorted(path.name for path in machine.iterdir()) == ["ca.crt", "node.crt", "node.key"]
    assert [path.stat().st_mode & 0o777 for path in (ca, ca / "ca.key", machine / "node.key")] == [0o700, 0o600, 0o600]
    (node,) = read_facts(machine / "node.crt")
    assert (node.name, node.alternative_names, node.may_serve) == (
        "store-1",
        ("h1", "localhost", "127.0.0.1", "::1"),
        True,
    )
    assert (node.valid_until - node.valid_from).days == 7
    assert is_signed_by(machine / "node.crt", ca / "ca.crt")
    create_ca(tmp_path / "other")
    assert not is_signed_by(machine / "node.crt", tmp_path / "other" / "ca.crt")


def test_no_certificate_outlives_its_ca(tmp_path: Path) -> None:
    create_ca(tmp_path, days=10)
    create_client(tmp_path, "app")
    assert read_facts(tmp_path / "client.app.crt")[0].valid_until == read_facts(tmp_path / "ca.crt")[0].valid_until


def test_a_new_ca_keeps_the_former_one_valid(tmp_path: Path) -> None:
    create_ca(tmp_path)
    create_client(tmp_path, "old")
    with pytest.raises(ConfigError, match="--overwrite"):
        create_ca(tmp_path)
    create_ca(tmp_path, overwrite=True)
    create_node(tmp_path, ["h1"])
    assert len(read_facts(tmp_path / "ca.crt")) == 2
    shake_hands(tmp_path, tmp_path, "client.old", "h1")


REFUSED = [
    ("a port", ["10.0.0.1:2379"], "without a port"),
    ("a URL", ["http://h1"], "without a port"),
    ("a long name", ["h" * 63 + ".example"], "give --name"),
]


@pytest.mark.parametrize(("case", "hosts", "words"), REFUSED, ids=[row[0] for row in REFUSED])
def test_hosts_that_cannot_be(case: str, hosts: list[str], words: str, tmp_path: Path) -> None:
    create_ca(tmp_path)
    with pytest.raises(ConfigError, match=words):
        create_node(tmp_path, hosts)


def test_what_is_missing_is_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"there is no .*ca.crt: create a CA with flaredb cert create-ca"):
        create_client(tmp_path, "app")
    create_ca(tmp_path)
    create_client(tmp_path, "app")
    with pytest.raises(ConfigError, match="exists"):
        create_client(tmp_path, "app")
    with pytest.raises(ConfigError, match="part of a file name"):
        create_client(tmp_path, "../app")


@pytest.mark.parametrize("uses", [None, [ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE, ExtendedKeyUsageOID.CLIENT_AUTH]])
def test_only_server_auth_makes_a_node(uses, tmp_path: Path) -> None:
    create_ca(tmp_path)
    create_node(tmp_path, ["10.0.0.7"])
    path = tmp_path / "node.crt"
    files = {"ca_path": str(tmp_path / "ca.crt"), "cert_path": str(path), "key_path": str(tmp_path / "node.key")}
    StoreSecuritySettings(**files).load([])
    old = x509.load_pem_x509_certificate(path.read_bytes())
    times = old.not_valid_before_utc, old.not_valid_after_utc
    draft = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), 1, *times)
    if uses:
        draft = draft.add_extension(x509.ExtendedKeyUsage(uses), critical=False)
    key = serialization.load_pem_private_key((tmp_path / "ca.key").read_bytes(), None)
    path.write_bytes(draft.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
    assert not read_facts(path)[0].may_serve
    with pytest.raises(ConfigError, match="serverAuth"):
        StoreSecuritySettings(**files).load([])
    StoreSecuritySettings(**files, cert_allowed_stores=("10.0.0.7",)).load([])


def test_renewed_files_keep_their_modes_but_no_key_is_public(tmp_path: Path) -> None:
    create_ca(tmp_path)
    for before, after in [(0o640, 0o640), (0o644, 0o640)]:
        create_node(tmp_path, ["10.0.0.7"], overwrite=True)
        (tmp_path / "node.crt").chmod(0o600)
        (tmp_path / "node.key").chmod(before)
        create_node(tmp_path, ["10.0.0.7"], overwrite=True)
        assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("node.crt", "node.key")] == [0o600, after]
