"""The synchronous twins of ``client/txn/``."""
