"""The limits and times of a connection to a store."""

from flaredb.model.limits import KIB, MIB
from flaredb.support.lazy_dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class KvLinkSettings:
    """Limits of one connection. Calls beyond them wait until their deadline, except for watches."""

    frame_requests_max: int = 128
    frame_bytes_max: int = MIB
    """A frame ends with the request that exceeds this size."""

    request_bytes_max: int = 128 * KIB
    """A larger request is an upload: a unary call, which others can pass and which can be cancelled. Uploads are sent
    one after the other, so that the first ones meet their deadlines even if the network is too slow for all."""

    unanswered_max: int = 4096
    """Most requests on the stream without an answer, including those whose caller has given up."""

    unary_max: int = 128
    """Most unary calls at the same time."""

    unary_bytes_max: int = 32 * MIB
    """No upload begins while their requests have this size. The store would refuse it only after it has arrived."""

    watches_max: int = 4096
    """Most calls on one connection that wait for a change (RawMethod.waits). Further ones get other connections."""

    coalesce_requests: int = 32
    """A frame with at least this many requests is sent at once. A smaller one may wait: KvLink._should_wait."""

    coalesce_ms: int = 2
    """How long such a frame waits at most."""

    connect_timeout_ms: int = 1_500
    """For each step: TCP, TLS and HTTP/2."""

    sweep_ms: int = 50
    """How often deadlines are checked: calls may end later than their deadline by this much."""

    quiet_ms: int = 500
    """See Pulse."""

    bypassed_ms: int = 1_500
    """A silent connection is replaced this long after the store has responded on a new one."""

    upload_bytes_per_ms: int = 256
    """It also gets the time that its requests take at this speed, because a proxy can hide their progress."""
