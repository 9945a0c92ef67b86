"""How objects become bytes and back, for tables, views, queues and caches alike (docs/design/tables.md#values)."""

NESTING_MAX = 200
"""Of lists, dicts and records in a value that a codec, a table or a command writes. The outermost one counts."""
