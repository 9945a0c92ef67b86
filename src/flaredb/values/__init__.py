"""How objects become bytes and back, for tables, views, queues and caches alike (ADR 89)."""
