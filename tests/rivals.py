"""For a test whose function of run_transaction plays another writer, through the same client."""

from flaredb.client.core.txn.commit.outside_writes import repeatable

as_rival = repeatable
"""The writes of its ``with`` block are not refused."""
