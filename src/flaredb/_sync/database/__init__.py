"""The synchronous twins of ``client/database/``."""
