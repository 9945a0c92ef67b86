"""The grpc.health.v1 service. Clients drop a server that does not answer within a second, so responses are constants
and wait for nothing."""

from weakref import WeakSet

from flaredb.server.grpc.call import Reply, Route, Status
from flaredb.server.grpc.stream import Stream

SERVICE = "grpc.health.v1.Health"

# HealthCheckResponse with status (field 1) SERVING = 1, NOT_SERVING = 2, SERVICE_UNKNOWN = 3: three constants, so that
# the service needs no generated code of its own.
_SERVING = b"\x08\x01"
_NOT_SERVING = b"\x08\x02"
_UNKNOWN = b"\x08\x03"


def service_asked_for(request: bytes) -> str:
    """Decode ``service`` (field 1, text) of a HealthCheckRequest; "" if it is unset or the message is invalid."""
    if len(request) < 2 or request[0] != 0x0A or request[1] > 127:
        return ""
    return request[2 : 2 + request[1]].decode(errors="replace")


class HealthService:
    """Health of one process, the same for all ``services`` on its port."""

    def __init__(self, *services: str) -> None:
        self._services = frozenset(services)
        self._status = _SERVING
        self._watchers: WeakSet[Stream] = WeakSet()
        """Open calls of Watch. Weak, because the connection drops a call when it is over."""

    def stop_serving(self) -> None:
        """Answer NOT_SERVING from now on and tell all watchers. Call this before the server closes."""
        self._status = _NOT_SERVING
        for watcher in list(self._watchers):
            watcher.send(self._status)

    def routes(self) -> dict[str, Route]:
        """The routes of Check and Watch by path, for Http2Server."""
        return {
            f"/{SERVICE}/Check": Route("unary", self.check),
            f"/{SERVICE}/Watch": Route("server-stream", self.watch),
        }

    def watch(self, request: bytes, stream: Stream) -> None:
        """Send the status now and whenever it changes. The call never ends."""
        if self._knows(request):
            stream.send(self._status)
            self._watchers.add(stream)
        else:
            stream.send(_UNKNOWN)

    def _knows(self, request: bytes) -> bool:
        return service_asked_for(request) in {"", *self._services}

    def check(self, request: bytes, reply: Reply) -> None:
        """Answer with the status, or NOT_FOUND for an unknown service."""
        if self._knows(request):
            reply.answer(self._status)
        else:
            reply.fail(Status.NOT_FOUND, f"this server has {', '.join(sorted(self._services))}")
