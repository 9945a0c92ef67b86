"""The call by which PD asks a store what helps to tell raw clients from transactional ones (docs/design/clients.md)."""

import msgspec

KEYSPACES_IN_USE = "/flaredb.Bounds/DataKinds"
"""The request is empty. The response is a KeyspacesInUse record (wire/records.py)."""


class KeyspacesInUse(msgspec.Struct, array_like=True, frozen=True):
    """What one store has."""

    has_raw: bool
    has_txn: bool
    refused_ms: dict[int, int]
    """By region: how long ago a raw client was refused for its rounded bounds. It will ask PD again."""
