"""Timestamps of PD: physical milliseconds and a counter of 18 bits."""

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.txn.commands import MAX_TS


def physical_ms(ts: int) -> int:
    """Unix time in milliseconds."""
    return ts >> LOGICAL_BITS


def is_expired(start_ts: int, ttl_ms: int, current_ts: int) -> bool:
    """Whether a lock has outlived its time at ``current_ts``. At MAX_TS every lock has, whatever its TTL."""
    return current_ts == MAX_TS or physical_ms(start_ts) + ttl_ms < physical_ms(current_ts)


def upload_ms(size_bytes: int) -> int:
    """How long so many bytes can take on a long link that loses packets, where TCP carries about 50 KB a second."""
    return size_bytes // 1_000 * 20
