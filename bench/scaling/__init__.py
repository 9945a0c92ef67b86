"""More stores and more data."""
