"""The synchronous twins of ``recipes/aio/``."""
