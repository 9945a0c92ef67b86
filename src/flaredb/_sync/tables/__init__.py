"""The synchronous twins of ``client/tables/``."""
