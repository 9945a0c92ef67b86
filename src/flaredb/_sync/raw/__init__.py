"""The synchronous twins of ``client/raw/``."""
