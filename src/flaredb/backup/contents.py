"""What the rows of a backup mean to users."""

from collections.abc import Iterable

from flaredb.model.commands import EXPIRY, TXN_CFS, TXN_LATEST
from flaredb.txn.rows import has_value, is_expiring_row


def is_key(cf: int, value: bytes, ts: int) -> bool:
    """Whether a row counts as a key that readers at ``ts`` see. Versions, locks and expiry times do not."""
    return has_value(value, ts) if cf == TXN_LATEST else cf != EXPIRY and cf not in TXN_CFS


def has_expiring_versions(cf: int, rows: Iterable[tuple[bytes, bytes]]) -> bool:
    """Whether rows of a transactional column family have a value that expires."""
    return any(is_expiring_row(cf, key, value) for key, value in rows)
