"""The services of TiKV's PD that FlareDB lacks: keyspaces, which clients with API V2 call, and the metadata storage."""

from flaredb.server.grpc.call import Reply, Route
from flaredb.wire.services import KEYSPACE_METHODS

SERVICE = "meta_storagepb.MetaStorage"
NOTHING_FOUND = b""
"""A GetResponse without fields: no error and no rows."""

_REFUSAL = "PD keeps no metadata for other services: FlareDB has no resource groups and no separate PD services"


def meta_storage_routes() -> dict[str, Route]:
    """The routes of all methods by path. Newer Go clients read this storage to find other services of PD.

    Get succeeds with an empty result, because after an error a client would retry for 5 s before its first call.
    """
    refused = {f"/{SERVICE}/{name}": Route("unary", None, _REFUSAL) for name in ("Put", "Delete", "Watch")}
    return {f"/{SERVICE}/Get": Route("unary", _get), **refused}


def _get(_request: bytes, reply: Reply) -> None:
    reply.answer(NOTHING_FOUND)


def keyspace_routes() -> dict[str, Route]:
    """The routes of all methods by path. FlareDB has no named keyspaces, so every call is refused."""
    advice = "FlareDB has one key space; create the client without a keyspace and without API V2"
    return {
        method.path: Route("unary", None, f"{method.name} is not built: {advice}")
        for method in KEYSPACE_METHODS.values()
    }
