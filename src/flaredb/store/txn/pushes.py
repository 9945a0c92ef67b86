"""Keeps readers from starving a commit of two phases.

A reader that meets a prewritten lock pushes the transaction's commit timestamp above its own, and reads past the lock.
The commit then has to fetch a new timestamp, and a stream of readers can outdate each one before it arrives. So once a
commit was refused for that reason, readers wait for it instead. Declining a push is always safe, so this is only kept
in memory.
"""

from flaredb.txn.answers import CommitAnswer, CommitTsExpired
from flaredb.txn.commands import MAX_TS, CheckTxnStatus

PRIORITY_MS = 3_000
"""How long readers wait for the next try of such a commit. Its client may have died."""

COMMITS_MAX = 1_024
"""Commits that readers wait for. Beyond that, readers can push the oldest commit again."""


class PushedCommits:
    """The transactions whose commit this store has lately refused because of a push."""

    __slots__ = ("_until_ms",)

    def __init__(self) -> None:
        self._until_ms: dict[int, int] = {}

    def note(self, answer: object, now_ms: int) -> None:
        """Take the answer to a command that has written nothing."""
        if isinstance(answer, CommitAnswer) and isinstance(answer.error, CommitTsExpired):
            if len(self._until_ms) >= COMMITS_MAX:
                del self._until_ms[next(iter(self._until_ms))]
            self._until_ms[answer.error.start_ts] = now_ms + PRIORITY_MS

    def restrain(self, command: CheckTxnStatus, now_ms: int) -> None:
        """Take the push out of a request about one of them. A read at MAX_TS passes a lock without pushing."""
        if now_ms < self._until_ms.get(command.lock_ts, 0) and command.caller_start_ts != MAX_TS:
            command.caller_start_ts = 0
