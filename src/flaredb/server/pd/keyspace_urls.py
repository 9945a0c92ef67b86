"""PD's URLs for the clients of one keyspace, raw or transactional (docs/design/clients.md#region-bounds).

Clients use the URL that they are given only to ask for PD's members, so there the members are named by their URLs of
the same keyspace.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec

from flaredb.server.grpc.call import Route
from flaredb.server.grpc.stream import Stream
from flaredb.wire.pd_members import MemberRecord

RAW, TXN = "raw", "txn"

KEYSPACE = "flaredb-client-kind"
"""Metadata that a call gets at such a URL, and keeps when it is passed on to the leader."""


def routes_for_keyspace(routes: Mapping[str, Route], keyspace: str) -> dict[str, Route]:
    """The routes of the port for the clients of this keyspace."""
    return {
        path: route if route.serve is None else replace(route, serve=partial(_serve, keyspace, route.serve))
        for path, route in routes.items()
    }


def _serve(keyspace: str, serve: Callable[..., Any], *arguments: Any) -> Any:
    stream: Stream = arguments[-1]
    stream.head = replace(stream.head, metadata=(*stream.head.metadata, (KEYSPACE, keyspace)))
    return serve(*arguments)


def keyspace_of(stream: Stream) -> str:
    """RAW or TXN; "" for a call to client-urls."""
    return dict(stream.head.metadata).get(KEYSPACE, "")


def as_seen_by(stream: Stream, member: MemberRecord) -> MemberRecord:
    """The member with the client URLs for this caller: none, if it has no URL of the caller's keyspace."""
    url = {RAW: member.raw_url, TXN: member.txn_url}.get(keyspace_of(stream))
    return member if url is None else msgspec.structs.replace(member, client_urls=(url,) if url else ())
