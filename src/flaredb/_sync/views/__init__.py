"""The synchronous twins of ``client/views/``."""
