"""Closes a connection that its client has replaced (docs/design/clients.md#failures).

A silent connection may deliver a write much later, after the client has repeated it and written a newer value.
"""

import weakref
from collections import OrderedDict
from collections.abc import Callable

from flaredb.server.grpc.dispatch import StreamHandler
from flaredb.server.grpc.frames import ErrorCode
from flaredb.server.grpc.stream import Stream
from flaredb.wire.link_metadata import link_of

CLIENTS_MAX = 10_000
"""Clients that are remembered. Beyond it those are forgotten whose stream has ended, the oldest first."""


class NewestStreams:
    """The newest BatchCommands stream of each client."""

    def __init__(self, serve: Callable[[Stream], StreamHandler]) -> None:
        self._serve = serve
        self._newest: OrderedDict[str, tuple[int, weakref.ref[Stream]]] = OrderedDict()

    def __call__(self, stream: Stream) -> StreamHandler | None:
        """Serve a new stream, unless its connection has been replaced already."""
        self._note(stream)
        return None if stream.is_over else self._serve(stream)

    def _note(self, stream: Stream) -> None:
        """Of two connections of one client, the older one is closed, whichever came first."""
        link = link_of(stream.head.metadata)
        if link is None:
            return
        client, number = link
        known = self._newest.get(client)
        if known is not None and number < known[0]:
            _close(stream)
            return
        self._newest[client] = number, weakref.ref(stream)
        self._newest.move_to_end(client)
        self._forget_some()
        older = known[1]() if known is not None else None
        if older is not None and not older.is_over and older.connection is not stream.connection:
            _close(older)

    def _forget_some(self) -> None:
        """Look at two entries for each new one, so that the table shrinks again."""
        for _ in range(min(len(self._newest) - CLIENTS_MAX, 2)):
            client, entry = self._newest.popitem(last=False)
            if (stream := entry[1]()) is not None and not stream.is_over:
                self._newest[client] = entry


def _close(stream: Stream) -> None:
    stream.connection.close(ErrorCode.CANCEL, "the client has replaced this connection")
