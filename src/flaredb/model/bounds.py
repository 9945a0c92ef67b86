"""How stores and PD name a bound between two regions without its key, which may be long and is users' data."""

from hashlib import blake2b


def bound_hash(key: bytes) -> int:
    """64 bits for the key at which a region begins. PD saves these, so the function never changes."""
    return int.from_bytes(blake2b(key, digest_size=8).digest(), "big")
