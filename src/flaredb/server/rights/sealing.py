"""Takes the keys that a client may not know out of the answers of transactions (ADR 73).

A lock names its primary, and clients ask there what became of it. For a lock that reaches beyond what a client may
write, that name is *sealed*: encrypted together with what the question needs. Any store can open it, and asks for the
client. The cipher is AES-SIV (RFC 5297), with the transaction's start timestamp as associated data. It needs no nonce,
so all stores give equal locks equal names.

    name    the start of the locked key, the encrypted text with its tag, format:1, size of the text:3, SEALED
    text    ttl:8 op:1 size of the primary:4, the primary, and zeros up to a multiple of 32 bytes
"""

from __future__ import annotations

import logging
import struct
from dataclasses import replace
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from flaredb.model.features import Feature, Features
from flaredb.model.grants import Access
from flaredb.rpc.log_event import log_event
from flaredb.server.rights import old_seals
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

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV

OLD_FORMAT, AES_SIV_FORMAT = 0, 1
"""The formats of a sealed name. The old one is written only while a store may lack Feature.AES_SEALS."""

_HEAD = struct.Struct(">QBI")
"""The lock's time to live and operation, and the length of its primary."""

_TAG_BYTES = 16
_SIZE_BYTES = 3
_TAIL_BYTES = 1 + _SIZE_BYTES + len(SEALED)
_BLOCK_BYTES = 32
_ROUTE_BYTES = 64

log = logging.getLogger(__name__)


def seal(lock: LockInfo, secret: bytes, features: Features) -> bytes:
    """The name for the lock's primary. It begins like the locked key, so that clients send it to the same region."""
    plain = _HEAD.pack(lock.ttl, lock.op, len(lock.primary)) + lock.primary
    plain += bytes(-len(plain) % _BLOCK_BYTES)
    if features.has(Feature.AES_SEALS) and (cipher := _aes_siv(secret)) is not None:
        form, sealed = AES_SIV_FORMAT, cipher.encrypt(plain, [lock.start_ts.to_bytes(8)])
    else:
        form, sealed = OLD_FORMAT, old_seals.encrypt(plain, lock.start_ts, secret)
    return lock.key[:_ROUTE_BYTES] + sealed + bytes([form]) + len(plain).to_bytes(_SIZE_BYTES) + SEALED


def unseal(name: bytes, start_ts: int, secret: bytes) -> LockInfo | None:
    """The lock, as if it were on its primary. None unless ``name`` was sealed for this transaction."""
    if not name.endswith(SEALED) or len(name) < _TAIL_BYTES:
        return None
    body, form = name[:-_TAIL_BYTES], name[-_TAIL_BYTES]
    size_bytes = int.from_bytes(name[1 - _TAIL_BYTES : -len(SEALED)])
    if not _BLOCK_BYTES <= size_bytes <= len(body) - _TAG_BYTES:
        return None
    sealed, plain = body[-size_bytes - _TAG_BYTES :], None
    if form == AES_SIV_FORMAT:
        plain = _decrypt(sealed, start_ts, secret)
    elif form == OLD_FORMAT:
        plain = old_seals.decrypt(sealed, start_ts, secret)
    if plain is None:
        return None
    ttl, op, length = _HEAD.unpack_from(plain)
    primary = plain[_HEAD.size :][:length]
    return LockInfo(primary, primary, start_ts, ttl, 0, Op(op))


def _decrypt(sealed: bytes, start_ts: int, secret: bytes) -> bytes | None:
    from cryptography.exceptions import InvalidTag

    cipher = _aes_siv(secret)
    try:
        return None if cipher is None else cipher.decrypt(sealed, [start_ts.to_bytes(8)])
    except InvalidTag:
        return None


@lru_cache(1)
def _aes_siv(secret: bytes) -> AESSIV | None:
    """AES-256-SIV with a key of its own, because the old format uses the secret itself. None if OpenSSL lacks it."""
    from cryptography.exceptions import UnsupportedAlgorithm  # here, because a directory starts faster without it
    from cryptography.hazmat.primitives.ciphers.aead import AESSIV
    from cryptography.hazmat.primitives.hashes import SHA256
    from cryptography.hazmat.primitives.kdf.hkdf import HKDF

    try:
        return AESSIV(HKDF(SHA256(), length=64, salt=None, info=b"flaredb sealed primaries").derive(secret))
    except UnsupportedAlgorithm as error:
        log_event(log, logging.WARNING, "cryptography has no AES-SIV: install it with OpenSSL 3", reason=str(error))
        return None


def without_foreign_keys(answer: Any, access: Access, secret: bytes, features: Features) -> Any:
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
        return replace(lock, primary=seal(lock, secret, features), use_async_commit=False, secondaries=[])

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
