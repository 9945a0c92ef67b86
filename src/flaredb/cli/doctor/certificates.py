"""Looks at certificates: those in files, and those that the processes of the cluster show."""

import contextlib
import socket
import ssl
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path

from flaredb.cli.doctor.findings import Finding, ok, problem, warning
from flaredb.cli.doctor.judge_certificates import judge_certificate, judge_refusal
from flaredb.model.address import Address
from flaredb.model.errors import ConfigError
from flaredb.security.certificates import CertificateFacts, facts_of_der, is_signed_by, read_facts
from flaredb.security.tls import Tls, TlsFiles

TIMEOUT_S = 3.0


def examine_files(files: TlsFiles, hosts: list[str]) -> Iterator[Finding]:
    """Examine the files of a process that others connect to by ``hosts``; none for a client."""
    now = datetime.now(UTC)
    fix = "" if hosts else "make a new one: flaredb cert create-client NAME --overwrite"
    try:
        Tls(files).check()
        own = read_facts(Path(files.cert))[0]
        yield judge_certificate(files.cert, own, now, hosts, **({"fix": fix} if fix else {}))
        for authority in read_facts(Path(files.ca)):
            found = judge_certificate(f"the CA {authority.name} in {files.ca}", authority, now, fix=_NEW_CA)
            if found.severity:
                yield found
        if not is_signed_by(Path(files.cert), Path(files.ca)):
            yield warning(
                "tls",
                f"no CA in {files.ca} has signed {files.cert} itself",
                "check that the other machines have the CA that signed it",
            )
    except ConfigError as error:
        yield problem("tls", str(error), "fix that, or the process will not start")
        return
    mode = Path(files.key).stat().st_mode & 0o777
    if mode & 0o077 and mode != _MOUNTED_KEY_MODE:
        yield problem("tls", f"other users can read {files.key}", f"chmod 600 {files.key}")


_MOUNTED_KEY_MODE = 0o440
"""Kubernetes mounts a secret read-only and as root's; the process can read it only through its group (fsGroup)."""

_NEW_CA = "make a new CA: flaredb cert create-ca --overwrite, then new certificates"


def examine_places(places: Mapping[str, str], tls: Tls) -> Iterator[Finding]:
    """Examine the certificates that processes show. ``places`` are host:port by the name to call them."""
    now = datetime.now(UTC)
    seen = 0
    for name, address in places.items():
        place = f"{name} at {address}"
        try:
            shown = _shown_certificate(Address.given(address), tls)
        except ssl.SSLError as error:
            yield judge_refusal(place, error.reason or str(error))
            continue
        except OSError:
            continue  # other checks say that it cannot be reached
        found = judge_certificate(f"the certificate of {place}", shown, now, [Address.given(address).host])
        seen += 1
        if found.severity:
            yield found
    if seen:
        yield ok("tls", f"{seen} of {len(places)} addresses showed their certificates")


def _shown_certificate(address: Address, tls: Tls) -> CertificateFacts:
    """The certificate of a server, whether it is valid or not. Errors: OSError; SSLError if the server refuses ours."""
    files = tls.files
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    if files.cert:
        context.load_cert_chain(files.cert, files.key)
    with socket.create_connection(address, TIMEOUT_S) as plain, context.wrap_socket(plain) as connection:
        der = connection.getpeercert(True)
        assert der is not None, "a server shows one"
        connection.settimeout(0.2)
        with contextlib.suppress(TimeoutError):
            connection.recv(1)  # TLS 1.3 tells a refusal only after the handshake
        return facts_of_der(der)
