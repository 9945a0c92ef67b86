"""Load generators: a compiled one, one in Python, and TiKV's official client."""
