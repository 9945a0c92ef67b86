"""Reads users' data from the engine of a stopped store for ``flaredb disk export`` and ``salvage``."""
