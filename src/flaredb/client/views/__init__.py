"""Typed views: a prefix and a codec over a client, a database, a transaction or a snapshot (docs/design/tables.md)."""
