"""More stores, more data and longer runs."""
