"""Answers the commands of transactions that depend on the cluster's version, before they reach a region (ADR 41)."""

from __future__ import annotations

from flaredb.model.errors import ServerIsBusy
from flaredb.model.features import Feature, Features
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.txn.answers import Abort, GetAnswer, PessimisticLockAnswer, PrewriteAnswer
from flaredb.txn.commands import (
    CANNOT_EXPIRE,
    CANNOT_LOCK_RANGES,
    CANNOT_WRITE_CONDITIONALLY,
    ConditionalWrite,
    KvGet,
    LockRange,
    Prewrite,
)

_Answer = GetAnswer | PrewriteAnswer | PessimisticLockAnswer


def answer_by_version(features: Features, command: object) -> _Answer | ServerIsBusy | None:
    """The answer to a client that asks for the version, or writes what some store cannot read; None for all others."""
    answer: _Answer
    if type(command) is KvGet and command.asks_version:
        answer = GetAnswer(cluster_version=features.version)
    elif (
        type(command) is Prewrite
        and not features.has(Feature.EXPIRING_VERSIONS)
        and any(mutation.expires_ms for mutation in command.mutations)
    ):
        answer = PrewriteAnswer([Abort(CANNOT_EXPIRE)])
    elif type(command) is ConditionalWrite and not features.has(Feature.CONDITIONAL_WRITES):
        answer = PrewriteAnswer([Abort(CANNOT_WRITE_CONDITIONALLY)])
    elif type(command) is LockRange and not features.has(Feature.RANGE_LOCKS):
        answer = PessimisticLockAnswer([Abort(CANNOT_LOCK_RANGES)])
    else:
        return None
    return answer if features.version else version_unknown()


def version_unknown() -> ServerIsBusy:
    """The error for a request that must wait for the response to the store's first heartbeat."""
    return ServerIsBusy("PD has not told the cluster's version", BUSY_BACKOFF_MS)
