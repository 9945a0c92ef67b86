"""Orders a client's writes after its abandoned commits of the same keys (ADR 80).

A commit goes on after its caller has given up, and may retry with new timestamps. So a transaction waits for it before
it locks one of its keys, reads one in order to change it, or commits one.
"""

from __future__ import annotations

from collections.abc import Iterable

from flaredb.client.core.errors import LockTimeoutError, shown
from flaredb.client.core.steps import AnyOf, Group, Plan, Wait
from flaredb.client.core.txn.key_errors import changed_since_start
from flaredb.client.core.txn.key_ranges import Range, WriteSet
from flaredb.client.core.txn.regions import TxnCore
from flaredb.client.core.txn.running_commits import RunningCommit
from flaredb.client.core.txn.state import TxnState
from flaredb.model.errors import TIMEOUT_SENTENCE

POLL_MS = 50
"""How often a write looks at a commit on its client's other event loop, which cannot wake it."""

OVERDUE_MS = 1_000
"""So long after its deadline such a commit counts as ended: that loop may be blocked or gone."""


def overlapping(txn: TxnState, writes: WriteSet) -> dict[RunningCommit, bytes]:
    """The commits that must end before these writes, each with a shared key. Not those that wait for its own locks."""
    found = {each: key for each in list(txn.earlier or ()) if (key := each.writes.shared_key(writes)) is not None}
    if all(each.has_ended for each in found):
        return found
    held = WriteSet([*txn.attempt.locks, *txn.attempt.asked], txn.attempt.asked_ranges)
    return {each: key for each, key in found.items() if each.has_ended or each.writes.shared_key(held) is None}


def wait_for(core: TxnCore, commits: dict[RunningCommit, bytes], deadline_ms: int) -> Plan[None]:
    """Wait until they have ended. Errors: LockTimeoutError."""
    waiter = Group()
    for commit, key in reversed(commits.items()):
        if is_here := commit.driver == core.driver():
            commit.waiters.append(waiter)
        since_ms, is_waiting = core.now_ms(), not commit.has_ended
        while not commit.has_ended:
            if not is_here and core.now_ms() >= commit.deadline.ms + OVERDUE_MS:
                core.running.end(commit)
                break
            yield AnyOf(waiter, (), deadline_ms if is_here else min(core.now_ms() + POLL_MS, deadline_ms))
            yield Wait(1)  # or a long line of waiters could wake each other recursively
            if core.now_ms() >= deadline_ms:
                core.count_wait(key, since_ms)
                raise LockTimeoutError(
                    f"an earlier write of key {shown(key)}, which this client has given up, was under way until the "
                    f"deadline; nothing of this call was applied{TIMEOUT_SENTENCE}",
                    key=key,
                )
        if is_waiting:
            core.count_wait(key, since_ms)


def before_lock(
    core: TxnCore, txn: TxnState, keys: Iterable[bytes], ranges: Iterable[Range], deadline_ms: int
) -> Plan[dict[RunningCommit, bytes]]:
    """Wait for the abandoned commits of what it is about to lock. Result: those that its snapshot may lack."""
    if not txn.follow(core.running) or not (commits := overlapping(txn, WriteSet(keys, ranges))):
        return {}
    yield from wait_for(core, commits, deadline_ms)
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
