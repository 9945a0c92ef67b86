"""Orders a client's writes after its abandoned commits of the same keys (docs/design/txn.md#attempts).

A commit goes on after its caller has given up, and may retry with new timestamps. So a transaction waits for it before
it locks one of its keys, reads one in order to change it, or commits one.
"""

import math
from collections.abc import Iterable, Iterator

from flaredb.client.core.errors import LockTimeoutError, shown
from flaredb.client.core.steps import AnyOf, Group, Plan, Wait
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.key_errors import changed_since_start
from flaredb.client.core.txn.state.key_ranges import Range, WriteSet
from flaredb.client.core.txn.state.running_commits import RunningCommit
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.model.errors import TIMEOUT_SENTENCE

POLL_MS = 50
"""How often a write polls a commit on its client's other event loop, which cannot wake it."""

OVERDUE_MS = 1_000
"""So long after its deadline such a commit counts as ended: that loop may be blocked or gone."""

BACKLOG_MAX = 8
"""Behind more abandoned commits than this, a commit is dropped if its caller gives up."""


def unfinished(
    core: TxnCore, txn: TxnState, writes: WriteSet, until_ms: float = math.inf
) -> dict[RunningCommit, bytes]:
    """The commits that must end before these writes, each with a shared key. Not those that wait for its own locks.

    It stops at one more than BACKLOG_MAX, so ask again when those have ended. Those that were abandoned after
    ``until_ms`` do not count: a write would never begin while its client keeps cancelling others.
    """
    found, held = {}, None
    for commit, key in core.running.abandoned().index.overlapping(writes):
        held = held or WriteSet([*txn.attempt.locks, *txn.attempt.asked], txn.attempt.asked_ranges)
        if not commit.ended_at and commit.abandoned_ms <= until_ms and commit.writes.shared_key(held) is None:
            found[commit] = key
        if len(found) > BACKLOG_MAX:
            break
    return found


def finished(txn: TxnState, writes: WriteSet) -> Iterator[tuple[RunningCommit, bytes]]:
    """The abandoned commits of these keys that have ended while the transaction was open."""
    for index, since in list((txn.earlier or {}).items()):
        yield from (each for each in index.overlapping(writes) if each[0].ended_at > since)


def wait_for(core: TxnCore, commits: dict[RunningCommit, bytes], deadline_ms: int) -> Plan[None]:
    """Wait until they have ended. Errors: LockTimeoutError."""
    waiter = Group()
    for commit, key in (each for each in commits.items() if not each[0].ended_at):
        if is_here := commit.driver == core.driver():
            commit.waiters.append(waiter)
        since_ms = core.now_ms()
        while not commit.ended_at and core.now_ms() < deadline_ms:
            if not is_here and core.now_ms() >= commit.deadline.ms + OVERDUE_MS:
                core.running.end(commit)
                break
            yield AnyOf(waiter, (), deadline_ms if is_here else min(core.now_ms() + POLL_MS, deadline_ms))
            yield Wait(1)  # or a long queue of waiters could wake each other recursively
        core.count_wait(key, since_ms)
        if core.now_ms() >= deadline_ms:
            raise LockTimeoutError(
                f"an earlier write of key {shown(key)}, which this client has given up, was under way until the "
                f"deadline; nothing of this call was applied{TIMEOUT_SENTENCE}",
                key=key,
            )


def before_lock(
    core: TxnCore, txn: TxnState, keys: Iterable[bytes], ranges: Iterable[Range], deadline_ms: int
) -> Plan[dict[RunningCommit, bytes]]:
    """Wait for the abandoned commits of what it is about to lock. Result: those that its snapshot may lack."""
    if not txn.follow(core.running):
        return {}
    writes = WriteSet(keys, ranges)
    while len(commits := unfinished(core, txn, writes)) > BACKLOG_MAX:
        yield from wait_for(core, commits, deadline_ms)
    yield from wait_for(core, commits, deadline_ms)
    if not (commits := commits | {each: key for each, key in finished(txn, writes) if each not in txn.followed}):
        return {}
    if txn.is_pessimistic and txn.attempt.start_ts and txn.view is None:
        txn.attempt.advance((yield from core.timestamp(deadline_ms)))
    txn.check_open()
    if txn.view is not None or (txn.attempt.start_ts and not txn.is_pessimistic):
        return commits
    txn.note_followed(commits)
    return {}


def before_change(
    core: TxnCore, txn: TxnState, keys: Iterable[bytes], ranges: Iterable[Range], deadline_ms: int
) -> Plan[None]:
    """The same before a read that decides what to write. Errors: also ConflictError if its snapshot lacks one.

    The commit would not notice that if the read finds nothing to change.
    """
    for commit, key in (yield from before_lock(core, txn, keys, ranges, deadline_ms)).items():
        if commit.commit_ts > (txn.attempt.newest_ts if txn.view is None else txn.view.ts):
            raise changed_since_start(key)
