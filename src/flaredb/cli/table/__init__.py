"""``flaredb table``: reads, exports and imports tables without the code of their application."""
