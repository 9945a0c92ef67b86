"""Deletion of user data by range, in all column families for user data."""

from flaredb.engine.base import CF_META, WriteBatch
from flaredb.model.commands import DATA_CFS
from flaredb.model.keys import sample_key


def wipe_range(start_key: bytes, end_key: bytes, batch: WriteBatch) -> None:
    """Stage the deletion of every row in [start_key, end_key), and of their stored sample."""
    for cf, name in enumerate(DATA_CFS):
        batch.delete_range(name, start_key, end_key or None)
        batch.delete_range(CF_META, sample_key(cf, start_key), sample_key(cf if end_key else cf + 1, end_key))
