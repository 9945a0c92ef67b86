"""What the rows of a backup mean to users, and to older versions."""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.model.commands import EXPIRY, TXN_CFS, TXN_LATEST, TXN_LOCK
from flaredb.txn.rows import decode_lock, expiry_of, has_value, parse_history_key


def is_key(cf: int, value: bytes, ts: int) -> bool:
    """Whether a row counts as a key that readers at ``ts`` see. Versions, locks and expiry times do not."""
    return has_value(value, ts) if cf == TXN_LATEST else cf != EXPIRY and cf not in TXN_CFS


def has_expiring_versions(cf: int, rows: Iterable[tuple[bytes, bytes]]) -> bool:
    """Whether rows of a transactional column family have a value that expires, which FlareDB 0.2 would misread."""
    if cf == TXN_LOCK:
        return any(decode_lock(value).expires_ms for _, value in rows)
    return any(
        value and expiry_of(value) and (cf == TXN_LATEST or not parse_history_key(key).is_value) for key, value in rows
    )
