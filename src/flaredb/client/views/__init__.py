"""Typed views: a prefix and a codec over a client, a database, a transaction or a snapshot (ADR 59)."""
