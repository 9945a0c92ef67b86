"""The isolation levels of a database's transactions."""

from typing import Literal

Isolation = Literal["serializable", "snapshot"]


def is_serializable(isolation: Isolation) -> bool:
    """False for snapshot isolation. Errors: ValueError."""
    if isolation not in ("serializable", "snapshot"):
        raise ValueError(f"isolation must be 'serializable' or 'snapshot', not {isolation!r}")
    return isolation == "serializable"
