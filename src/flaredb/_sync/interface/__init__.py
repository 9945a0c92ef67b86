"""The synchronous twins of ``client/interface/``."""
