"""Remembers how transactions have ended, so that their other locks need no request to the primary."""

FINISHED_MAX = 2_048
"""Most transactions whose outcome the client remembers. The oldest entry goes first."""


class Outcomes:
    """The commit timestamps of finished transactions, by their start timestamps."""

    def __init__(self) -> None:
        self._commit_ts: dict[int, int] = {}

    def of(self, start_ts: int) -> int | None:
        """The commit timestamp of a finished transaction, 0 if it was rolled back; None if it is not known."""
        return self._commit_ts.get(start_ts)

    def note(self, start_ts: int, commit_ts: int) -> None:
        """Remember that a transaction has committed, or with 0 that it was rolled back."""
        if len(self._commit_ts) >= FINISHED_MAX:
            del self._commit_ts[next(iter(self._commit_ts))]
        self._commit_ts[start_ts] = commit_ts

    def forget(self, start_ts: int) -> None:
        """Let the next request about a transaction go to its primary."""
        self._commit_ts.pop(start_ts, None)
