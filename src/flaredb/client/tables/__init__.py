"""Tables: typed records with a primary key and indexes, as a layer on the calls of a database.

See docs/design/tables.md#definition.
"""
