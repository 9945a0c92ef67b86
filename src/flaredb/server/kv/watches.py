"""Watches as unary calls. They wait for long: they do not count as waiting calls, and their time is not measured."""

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
        self._open: dict[Reply, Command] = {}

    def request(self, watch: Command, route: Route, reply: Reply) -> Request:
        """The request for a watch that ``reply`` waits for."""
        self._open[reply] = watch
        return Request((self, reply), watch, *route, 0, reply.client, call=reply)

    def end_denied(self) -> None:
        """Refuse the waiting watches that the rights no longer allow. Pre: rights are on."""
        assert self._context.guard is not None
        for reply, watch in self._open.items():
            if not reply.is_over and (denied := self._context.guard.refusal_of(watch, reply.client.caller)):  # type: ignore[union-attr]
                reply.answer(encode_region_error(denied))

    def is_given_up(self, reply: Reply) -> bool:
        """True if the client no longer waits."""
        return reply.is_over

    def answer(self, reply: Reply, result: Any) -> None:
        """Answer the call with the store's result, unless its client no longer waits."""
        self._open.pop(reply, None)
        if isinstance(result, RegionError):
            self._context.counts.region_error(result)
            data = encode_region_error(result)
        else:
            data = encode_coprocessor(result)
        if not reply.is_over:
            reply.answer(data)

    def flush(self) -> None:
        """Do nothing: ``answer`` sends each response at once."""
