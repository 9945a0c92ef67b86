"""The synchronous twins of ``client/calls/``."""
