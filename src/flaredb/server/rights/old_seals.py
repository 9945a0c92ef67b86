"""The cipher with which releases 0.4 to 0.9 seal primaries. It is frozen, and serves only rolling upgrades from those.

A seal hides the primary key of a lock from a client that may not know it; sealing.py has the rule and today's cipher.
The tag is a keyed BLAKE2b of the text. It is also the initialisation vector of a SHAKE-256 key stream.
"""

from __future__ import annotations

import hashlib
import hmac

_TAG_BYTES = 16


def encrypt(plain: bytes, start_ts: int, secret: bytes) -> bytes:
    """The encrypted text, and its tag behind it."""
    tag = _tag(plain, start_ts, secret)
    return _with_stream(plain, tag, secret) + tag


def decrypt(sealed: bytes, start_ts: int, secret: bytes) -> bytes | None:
    """The text; None if its tag is wrong."""
    tag = sealed[-_TAG_BYTES:]
    plain = _with_stream(sealed[:-_TAG_BYTES], tag, secret)
    return plain if hmac.compare_digest(tag, _tag(plain, start_ts, secret)) else None


def _tag(plain: bytes, start_ts: int, secret: bytes) -> bytes:
    return hashlib.blake2b(start_ts.to_bytes(8) + plain, key=secret, digest_size=_TAG_BYTES).digest()


def _with_stream(data: bytes, tag: bytes, secret: bytes) -> bytes:
    stream = hashlib.shake_256(secret + tag).digest(len(data))
    return (int.from_bytes(data) ^ int.from_bytes(stream)).to_bytes(len(data))
