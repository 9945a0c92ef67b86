"""Watches as unary calls. They wait for long: they do not count as waiting calls, and their time is not measured."""

from __future__ import annotations

from typing import Any

from flaredb.model.commands import Command, Request, TxnRead
from flaredb.model.errors import RegionError
from flaredb.model.watch import Watch
from flaredb.server.grpc.call import Reply
from flaredb.server.kv.context import ServiceContext
from flaredb.txn.commits import AwaitCommits
from flaredb.wire.coprocessor import encode_coprocessor
from flaredb.wire.replies import encode_region_error
from flaredb.wire.requests import Route


def is_watch(command: object) -> bool:
    """True for a command that waits for a change."""
    return type(command) is Watch or (type(command) is TxnRead and type(command.command) is AwaitCommits)


class WatchCalls:
    """Makes the store's requests for watches, and is the sink of their results. The store bounds their number."""

    def __init__(self, context: ServiceContext) -> None:
        self._context = context

    def request(self, watch: Command, route: Route, reply: Reply) -> Request:
        """The request for a watch that ``reply`` waits for."""
        return Request((self, reply), watch, *route, 0, reply.client)

    def answer(self, reply: Reply, result: Any) -> None:
        """Answer the call with the store's result, unless its client no longer waits."""
        if isinstance(result, RegionError):
            self._context.counts.region_error(result)
            data = encode_region_error(result)
        else:
            data = encode_coprocessor(result)
        if not reply.is_over:
            reply.answer(data)

    def flush(self) -> None:
        """Do nothing: ``answer`` sends each response at once."""
