"""The check that transactions were atomic, isolated and in real-time order.

Every transaction has a timestamp at which it read and one at which it committed, and the cluster keeps all versions. So
no order has to be searched for: each answer that a client got is compared with the versions that exist at the end.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from flaredb.sim.checks.history import Outcome

Value = bytes | None
"""None: the key does not exist."""


class Version(NamedTuple):
    """One committed version of a key, as the cluster has it."""

    commit_ts: int
    start_ts: int
    value: Value


class Read(NamedTuple):
    """What a transaction read of one key."""

    key: bytes
    ts: int
    value: Value
    is_locked: bool = False
    """The key was locked by the read: until the transaction commits, nobody else may write it."""


@dataclass(slots=True)
class Transaction:
    """One transaction as its client saw it. Reads of its own writes are left out."""

    client: str
    start_ts: int
    invoked: int
    """World.next_order before the transaction asked for its ``start_ts``."""

    returned: int = 0
    """World.next_order at which its client learned the outcome."""

    outcome: Outcome = Outcome.OPEN
    commit_ts: int = 0
    """0: the client does not know it."""

    reads: list[Read] = field(default_factory=list)
    writes: dict[bytes, Value] = field(default_factory=dict)
    locks: dict[bytes, int] = field(default_factory=dict)
    """Keys that it locked before its commit, and the timestamp up to which it had seen their versions then."""

    inserts: set[bytes] = field(default_factory=set)
    """Keys of ``writes`` that must not have existed."""

    first_ts: int = 0
    """That of the attempt which has read, whereas ``start_ts`` is that of the last attempt. 0: they are the same."""

    is_blind: bool = False
    """It has read nothing and has had a spare timestamp, so only its commit has a place in time."""

    issued_ts: int = 0
    """The highest timestamp that PD had issued before its commit was called."""


Versions = Mapping[bytes, Sequence[Version]]
"""All committed versions of each key, in ascending order of ``commit_ts``."""


def violations(transactions: Sequence[Transaction], versions: Versions, collected_ts: int = 0) -> Iterator[str]:
    """Yield what contradicts snapshot isolation, each in a sentence.

    ``collected_ts``: versions that only reads below it need may be gone, so nothing is said about such reads, nor about
    transactions that began before, except that one which failed has left no version.
    """
    for transaction in transactions:
        if transaction.start_ts > collected_ts or transaction.outcome is Outcome.REFUSED:
            yield from _check_atomic(transaction, versions)
        for read in transaction.reads:
            if read.ts >= collected_ts:
                yield from _check_read(transaction, read, versions)
    yield from _check_origins(transactions, versions)
    yield from _check_lost_updates(transactions, versions)
    yield from _check_real_time(transactions)


def _check_atomic(transaction: Transaction, versions: Versions) -> Iterator[str]:
    """All writes are there under one commit_ts, or none is; the client was told which."""
    name = f"{transaction.client}: transaction {transaction.start_ts}"
    found = {
        key: version
        for key in transaction.writes
        for version in versions.get(key, ())
        if version.start_ts == transaction.start_ts
    }
    if transaction.outcome is Outcome.REFUSED and found:
        yield f"{name} was reported as failed, but wrote {sorted(found)}"
    if transaction.outcome is Outcome.DONE and not found and transaction.writes:
        yield f"{name} was reported as committed, but wrote nothing"
    if not found:
        return
    missing = sorted(transaction.writes.keys() - found)
    if missing:
        yield f"{name} is torn: it wrote {sorted(found)}, but not {missing}"
    stamps = sorted({version.commit_ts for version in found.values()})
    if len(stamps) > 1:
        yield f"{name} is committed at several timestamps: {stamps}"
    if transaction.commit_ts and stamps != [transaction.commit_ts]:
        yield f"{name} was reported as committed at {transaction.commit_ts}, but is at {stamps}"
    if stamps[0] <= transaction.start_ts:
        yield f"{name} is committed at {stamps[0]}, before it started"
    elif stamps[0] <= transaction.issued_ts:
        yield f"{name} is committed at {stamps[0]}, but {transaction.issued_ts} was issued before its call"
    for key, version in found.items():
        if version.value != transaction.writes[key]:
            yield f"{name} wrote {transaction.writes[key]!r} to {key!r}, but {version.value!r} is there"


def _check_read(transaction: Transaction, read: Read, versions: Versions) -> Iterator[str]:
    """The read saw the newest version that was committed at or before its timestamp."""
    known = versions.get(read.key, ())
    at = bisect_right(known, read.ts, key=lambda version: version.commit_ts)
    expected = known[at - 1].value if at else None
    if read.value != expected:
        yield (
            f"{transaction.client}: transaction {transaction.start_ts} read {read.value!r} of {read.key!r} "
            f"at {read.ts}, where {expected!r} is"
        )


def _check_origins(transactions: Sequence[Transaction], versions: Versions) -> Iterator[str]:
    known = {transaction.start_ts: transaction for transaction in transactions}
    if len(known) != len(transactions):
        yield "two transactions have the same start_ts"
    for key, history in versions.items():
        for version in history:
            writer = known.get(version.start_ts)
            if writer is None or key not in writer.writes:
                yield f"a version of {key!r} comes from {version.start_ts}, but no such transaction wrote it"


def _check_lost_updates(transactions: Sequence[Transaction], versions: Versions) -> Iterator[str]:
    """Nobody else committed a key between a transaction's view of it and its own commit."""
    known = {transaction.start_ts: transaction for transaction in transactions}
    for key, history in versions.items():
        for before, version in pairwise(history):
            writer = known.get(version.start_ts)
            if writer is None:
                continue
            if key in writer.inserts and before.value is not None:
                yield f"{writer.client}: transaction {writer.start_ts} inserted {key!r}, which existed"
            seen_ts = max(writer.first_ts or writer.start_ts, writer.locks.get(key, 0))
            if before.commit_ts > seen_ts and not writer.is_blind:
                yield (
                    f"{writer.client}: transaction {writer.start_ts} overwrote {key!r} of {before.start_ts}, "
                    f"committed at {before.commit_ts}, without having seen it"
                )
    for transaction in transactions:
        commit_ts = transaction.commit_ts
        for read in transaction.reads:
            if not read.is_locked or not commit_ts:
                continue
            for version in versions.get(read.key, ()):
                if read.ts < version.commit_ts < commit_ts and version.start_ts != transaction.start_ts:
                    yield (
                        f"{transaction.client}: transaction {transaction.start_ts} had locked {read.key!r} "
                        f"at {read.ts}, but {version.start_ts} wrote it at {version.commit_ts}"
                    )


def _check_real_time(transactions: Sequence[Transaction]) -> Iterator[str]:
    """A transaction that began after another one's commit was reported must see it."""
    ended = sorted((each.returned, each.commit_ts, each.start_ts) for each in transactions if each.commit_ts)
    newest = (0, 0)
    at = 0
    for transaction in sorted(transactions, key=lambda each: each.invoked):
        while at < len(ended) and ended[at][0] < transaction.invoked:
            newest = max(newest, ended[at][1:])
            at += 1
        began_ts = transaction.first_ts or transaction.start_ts
        if ((transaction.commit_ts or newest[0]) if transaction.is_blind else began_ts) < newest[0]:
            yield (
                f"{transaction.client}: transaction {transaction.start_ts} began after {newest[1]} "
                f"had been reported as committed at {newest[0]}"
            )
