"""Timestamps with a MAC, by which a client proves to a store that PD has issued them (docs/design/pd.md#signatures)."""

from hashlib import blake2s
from hmac import compare_digest

KEY_BYTES = 32


def sign(ts: int, key: bytes) -> bytes:
    """The timestamp in 8 bytes, followed by its MAC."""
    data = ts.to_bytes(8)
    return data + blake2s(data, key=key).digest()[:16]


def unverified(signed_ts: bytes) -> int:
    """The timestamp, for whoever has got it from PD itself; 0 if there is none."""
    return int.from_bytes(signed_ts[:8])


def verify(signed_ts: bytes, key: bytes) -> int:
    """The timestamp if it was signed with this key, otherwise 0. An empty key verifies nothing."""
    ts = unverified(signed_ts)
    return ts if key and compare_digest(signed_ts, sign(ts, key)) else 0
