"""Finds the transaction or snapshot that a view or recipe is asked to join."""

from typing import Any

from flaredb.client.interface import client_of


def joined(db: Any, txn: Any, kinds: tuple[type, ...]) -> Any:
    """``txn``, or what is below it if it is a view of one.

    Errors: TypeError if it is none of ``kinds``; ValueError if it is of another database than ``db``.
    """
    found = getattr(txn, "raw", txn)
    if not isinstance(found, kinds):
        wanted = " or ".join(kind.__name__ for kind in kinds)
        is_twin = type(found).__name__ in wanted
        other = "one that mixes asyncio and synchronous calls" if is_twin else type(txn).__name__
        raise TypeError(f"a {wanted} is needed here, not {other}: pass the txn of `with db.transaction() as txn`")
    ours, theirs = client_of(db), client_of(found)
    if ours is not theirs and not _is_same_data(ours, theirs):
        raise ValueError(f"this {type(found).__name__.lower()} is of another database")
    return found


def _is_same_data(one: Any, other: Any) -> bool:
    stores = getattr(one, "store", None), getattr(other, "store", None)  # of clients in memory
    if stores != (None, None):
        return stores[0] is stores[1]
    if one._core.cluster_id and other._core.cluster_id and one._core.cluster_id != other._core.cluster_id:
        return False
    return not set(one.options.endpoints).isdisjoint(other.options.endpoints)
