"""Turns PD's refusals and gRPC statuses into errors (wire facts 3.3)."""

import socket
import ssl

from flaredb.model.outcomes import Cause, NotSent
from flaredb.model.pd_errors import (
    REFUSALS,
    PdAbsent,
    PdClusterMismatch,
    PdDenied,
    PdError,
    PdNotBootstrapped,
    PdRefused,
    PdUnavailable,
)
from flaredb.rpc.errors import RpcError
from flaredb.rpc.sockets import HandshakeFailed
from flaredb.wire.http2 import Status
from flaredb.wire.pb import pdpb_pb2 as pdpb

_BY_TYPE: dict[int, type[PdError]] = {pdpb.ErrorType.Value(name): kind for name, kind in REFUSALS.items()}

_TRANSIENT_CODES = frozenset(
    {
        Status.UNAVAILABLE,
        Status.DEADLINE_EXCEEDED,
        Status.CANCELLED,
        Status.ABORTED,
        Status.RESOURCE_EXHAUSTED,
    }
)


def error_of_header(what: str, header: pdpb.ResponseHeader) -> PdError | None:
    """The error in a response's header; None if it has none, or one of type OK."""
    if not header.HasField("error") or header.error.type == pdpb.OK:
        return None
    kind = _BY_TYPE.get(header.error.type, PdRefused)
    return kind(f"PD refuses {what}: {header.error.message or pdpb.ErrorType.Name(header.error.type)}")


def error_of_status(what: str, address: str, error: RpcError) -> PdError:
    """The error for a gRPC status."""
    details = error.details or error.code.name
    if isinstance(error.dial, ConnectionRefusedError | FileNotFoundError):
        return PdAbsent(f"PD at {address} refuses connections")
    if isinstance(error.dial, socket.gaierror):
        return PdAbsent(f"PD at {address}: the host name is unknown")
    if isinstance(error.dial, ssl.SSLCertVerificationError):
        reason = error.dial.verify_message.rstrip(".")
        return PdUnavailable(f"the certificate of PD at {address} cannot be verified: {reason}; ca names another CA")
    if isinstance(error.dial, HandshakeFailed):
        return PdUnavailable(
            f"PD at {address} closes new connections; a cluster with TLS wants ca, cert and key, others want none"
        )
    text = f"{what} at PD {address}: {details}"
    if error.code in _TRANSIENT_CODES:
        return PdUnavailable(text)
    if error.code is Status.FAILED_PRECONDITION and "mismatch cluster id" in details:  # the words of TiKV's PD
        return PdClusterMismatch(f"{text}; check the PD endpoints and the data directory")
    kind = PdDenied if error.is_denied else PdRefused
    return kind(f"{text} ({error.code.name})")


_CAUSES: dict[type[Exception], Cause] = {
    PdAbsent: Cause.PD_ABSENT,
    PdClusterMismatch: Cause.OTHER_CLUSTER,
    PdDenied: Cause.PD_DENIES,
    PdNotBootstrapped: Cause.REGION_UNKNOWN,
}


def not_sent(error: Exception) -> NotSent:
    """The outcome of a client's step whose call to PD failed."""
    return NotSent(str(error) or type(error).__name__, _CAUSES.get(type(error), Cause.PD_UNREACHABLE))
