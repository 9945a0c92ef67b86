"""Finds out whether TLS is the reason why PD does not answer. A server refuses a wrong handshake without saying why."""

import socket
import ssl

from flaredb.model.address import Address
from flaredb.security.tls import Tls

TIMEOUT_S = 2.0


def describe_tls_trouble(place: Address, tls: Tls) -> str:
    """Say which certificates to name, or to leave out; "" if TLS is not known to be the reason."""
    context = tls.client_context() or _trusting_context()
    try:
        with (
            socket.create_connection(place, TIMEOUT_S) as plain,
            context.wrap_socket(plain, server_hostname=place.host) as connection,
        ):
            if tls:
                return "" if _is_answered(connection) else _refused(place, tls.files.cert)
            return (
                f"{place} uses TLS: give the certificates with --cacert, --cert and --key, or with FLAREDB_CA, "
                "FLAREDB_CERT and FLAREDB_KEY"
            )
    except ssl.SSLCertVerificationError as error:
        return (
            f"the certificate of {place} cannot be verified with {tls.files.ca} ({error.verify_message}): give the "
            "cluster's CA with --cacert or FLAREDB_CA"
        )
    except ssl.SSLError as error:
        is_plain = isinstance(error, ssl.SSLEOFError) or error.reason == "WRONG_VERSION_NUMBER"
        return f"{place} does not use TLS: leave the certificates out" if tls and is_plain else ""
    except OSError:
        return ""


def _is_answered(connection: ssl.SSLSocket) -> bool:
    """False if the server closes the connection. It judges the client's certificate only after the handshake."""
    try:
        connection.sendall(b"GET /pd/api/v1/version HTTP/1.1\r\nHost: pd\r\nConnection: close\r\n\r\n")
        return bool(connection.recv(1))
    except TimeoutError:
        return True
    except OSError:
        return False


def _refused(place: Address, cert: str) -> str:
    reason = f"it does not accept {cert}" if cert else "it requires a client certificate"
    return (
        f"{place} closes the connection, probably because {reason}: "
        "give a certificate of the cluster's CA with --cert and --key, or with FLAREDB_CERT and FLAREDB_KEY"
    )


def _trusting_context() -> ssl.SSLContext:
    """A context that accepts any server, to learn whether it uses TLS. Nothing is sent over such a connection."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context
