"""Takes the keys that a client may not know out of the answers of transactions (ADR 73).

A lock names its primary, and clients ask there what became of it. For a lock that reaches beyond what a client may
write, that name is *sealed*: encrypted together with what the question needs. Any store can open it, and asks for the
client.
"""

from __future__ import annotations

import hashlib
import hmac
import struct
from dataclasses import replace
from typing import Any

from flaredb.model.grants import Access
from flaredb.txn.answers import (
    Deadlock,
    Locked,
    LockInfo,
    PairsAnswer,
    PrewriteAnswer,
    PrimaryMismatch,
    ScanLockAnswer,
    SecondaryLocksAnswer,
    TxnStatusAnswer,
    WriteConflict,
)
from flaredb.txn.commands import SEALED, Op
from flaredb.txn.commits import Commits
from flaredb.txn.confined import is_within

_HEAD = struct.Struct(">QBI")
"""The lock's time to live and operation, and the length of its primary."""

_TAG_BYTES = 16
_TAIL_BYTES = _TAG_BYTES + 4 + len(SEALED)
_BLOCK_BYTES = 32
_ROUTE_BYTES = 64


def seal(lock: LockInfo, secret: bytes) -> bytes:
    """The name for the lock's primary. It begins like the locked key, so that clients send it to the same region."""
    plain = _HEAD.pack(lock.ttl, lock.op, len(lock.primary)) + lock.primary
    plain += bytes(-len(plain) % _BLOCK_BYTES)
    tag = _tag(plain, lock.start_ts, secret)
    return lock.key[:_ROUTE_BYTES] + _cipher(plain, tag, secret) + tag + len(plain).to_bytes(4) + SEALED


def unseal(name: bytes, start_ts: int, secret: bytes) -> LockInfo | None:
    """The lock, as if it were on its primary. None unless ``name`` was sealed for this transaction."""
    if not name.endswith(SEALED):
        return None
    body, tail = name[:-_TAIL_BYTES], name[-_TAIL_BYTES:]
    tag, size = tail[:_TAG_BYTES], int.from_bytes(tail[_TAG_BYTES : -len(SEALED)])
    plain = _cipher(body[-size:], tag, secret)
    if not hmac.compare_digest(tag, _tag(plain, start_ts, secret)):
        return None
    ttl, op, length = _HEAD.unpack_from(plain)
    primary = plain[_HEAD.size :][:length]
    return LockInfo(primary, primary, start_ts, ttl, 0, Op(op))


def _tag(plain: bytes, start_ts: int, secret: bytes) -> bytes:
    return hashlib.blake2b(start_ts.to_bytes(8) + plain, key=secret, digest_size=_TAG_BYTES).digest()


def _cipher(data: bytes, tag: bytes, secret: bytes) -> bytes:
    """Encrypt or decrypt. The tag is the synthetic initialisation vector, so equal locks get equal names."""
    stream = hashlib.shake_256(secret + tag).digest(len(data))
    return (int.from_bytes(data) ^ int.from_bytes(stream)).to_bytes(len(data))


def without_foreign_keys(answer: Any, access: Access, secret: bytes) -> Any:
    """The answer to a command of a transaction, as this client may see it."""

    if type(answer) is PrewriteAnswer and not answer.errors:
        return answer

    def lock_of(lock: LockInfo) -> LockInfo:
        if lock.holder and not access.readable.has(b""):  # as for the pages that name other clients
            lock = replace(lock, holder="")
        if is_within(lock, access.writable):
            return lock
        # A lock on a range is shown on its first key, which may lie before the keys that were asked for.
        parts = access.readable.parts_of(lock.key, b"")
        lock = replace(lock, key=parts[0][0] if parts else b"")
        return replace(lock, primary=seal(lock, secret), use_async_commit=False, secondaries=[])

    def key_of(key: bytes) -> bytes:
        return key if access.readable.has(key) else b""

    def error_of(error: Any) -> Any:
        if isinstance(error, Locked | PrimaryMismatch):
            return replace(error, lock=lock_of(error.lock))
        if isinstance(error, WriteConflict):
            return replace(error, key=key_of(error.key), primary=key_of(error.primary))
        if isinstance(error, Deadlock):
            chain = [replace(wait, key=key_of(wait.key), key_hash=0) for wait in error.wait_chain]
            return replace(error, lock_key=key_of(error.lock_key), wait_chain=chain)
        return error

    if getattr(answer, "error", None) is not None:
        answer = replace(answer, error=error_of(answer.error))
    if getattr(answer, "errors", None):
        return replace(answer, errors=[error_of(error) for error in answer.errors])
    if isinstance(answer, PairsAnswer):
        if any(type(value) is not bytes for _, value in answer.pairs):
            return replace(answer, pairs=[(key, error_of(value)) for key, value in answer.pairs])
    elif isinstance(answer, ScanLockAnswer | SecondaryLocksAnswer | Commits):
        return replace(answer, locks=[lock_of(lock) for lock in answer.locks])
    elif isinstance(answer, TxnStatusAnswer) and answer.lock is not None:
        return replace(answer, lock=lock_of(answer.lock))
    return answer
