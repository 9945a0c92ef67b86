"""What a store's response, or the gRPC status of its call, means for a request."""

import struct
from collections.abc import Callable
from typing import Any

from google.protobuf.message import DecodeError

from flaredb.model.errors import IS_PD, OTHER_CLUSTER
from flaredb.model.outcomes import OUT_OF_MEMORY, Cause, NotSent, Rejected, ResponseLost
from flaredb.rpc.errors import RpcError
from flaredb.wire.http2 import Status


def late(store: str, is_sent: bool, progress: str, why: str = "", is_behind: bool = False) -> NotSent | ResponseLost:
    """The outcome of a request for which the client waits no longer."""
    tail = f", and {why}" if why else ""
    if is_sent:
        return ResponseLost(f"no answer from {store} in time{tail}", progress, is_behind)
    return NotSent(f"{store} did not take the request in time{tail}", Cause.STORE_SLOW, progress)


def is_refusal(error: RpcError) -> bool:
    """True if the store has refused the whole call, before it carried out any request of it."""
    return error.is_only_response and (
        error.code is Status.UNIMPLEMENTED or error.is_denied or _is_other_cluster(error)
    )


def _is_other_cluster(error: RpcError) -> bool:
    """True for the status by which a store refuses the requests of another cluster's client."""
    return error.code is Status.INVALID_ARGUMENT and OTHER_CLUSTER in error.details


def is_pd(error: RpcError) -> bool:
    """True for PD's status for BatchCommands. A store that lacks another method says the same, but none lacks this."""
    return error.code is Status.UNIMPLEMENTED and IS_PD in error.details


def decoded(decode: Callable[[bytes], Any], data: bytes) -> Any:
    try:
        return decode(data)
    except (DecodeError, ValueError, LookupError, TypeError, struct.error) as error:
        # The store has answered, so a write may have been carried out, but the result cannot be read.
        return ResponseLost(f"the answer cannot be read: {error}")
    except MemoryError:
        return ResponseLost(OUT_OF_MEMORY)


def outcome_of_status(error: RpcError, name: str, store: str) -> NotSent | Rejected | ResponseLost:
    if error.progress:
        return late(store, not error.is_unsent, error.progress)
    text = f"{store} answered {name} with {error.code.name}: {error.details or 'no reason given'}"
    if error.is_unsent:
        return NotSent(text)
    if not error.is_only_response:
        return ResponseLost(text)
    if _is_other_cluster(error):
        return NotSent(text)
    if error.code is Status.UNIMPLEMENTED:
        return Rejected(f"UNIMPLEMENTED: {text}")
    if error.code is Status.INVALID_ARGUMENT or error.is_denied:
        return Rejected(text)
    return ResponseLost(text)
