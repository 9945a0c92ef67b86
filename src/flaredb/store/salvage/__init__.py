"""Reads users' data from the engine of a stopped store, without changing it: for ``flaredb disk export``."""
