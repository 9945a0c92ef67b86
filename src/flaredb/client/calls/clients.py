"""Finds the client behind an object that has calls."""

from typing import Any


def client_of(calls: Any) -> Any:
    """The client that runs the plans of a client, database, transaction or snapshot."""
    return getattr(calls, "_client", calls)
