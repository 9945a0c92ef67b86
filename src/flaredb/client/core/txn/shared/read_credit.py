"""Decides whether a read of several keys should try to do without a timestamp (reads/single_reads.py).

A try that fails costs a request, because the read then starts again with a timestamp. So tries are paid from a credit,
as retries are from a retry budget: a success earns 2, and a failure costs 8. Without credit, reads take a timestamp
and earn 1. So if more than a fifth of the tries fail, as under contention, as few as one read in nine makes one.
"""

from flaredb.txn.commands import SHORT_READ_ROWS

SUCCESS, FAILURE, SKIPPED = 2, -8, 1
CREDIT_MAX = 32


class ReadCredit:
    """The credits of short and of long reads. Long reads fail more often, so they have their own."""

    def __init__(self) -> None:
        self.credits = [0, 0]
        """Of reads of up to SHORT_READ_ROWS rows, and of longer ones."""

    def may_try(self, rows: int) -> bool:
        """Whether a read of so many rows has credit. If not, it earns some."""
        if self.credits[rows > SHORT_READ_ROWS] >= 0:
            return True
        self._add(rows, SKIPPED)
        return False

    def note_try(self, rows: int, has_succeeded: bool) -> None:
        """Take the outcome of a read without a timestamp."""
        self._add(rows, SUCCESS if has_succeeded else FAILURE)

    def _add(self, rows: int, amount: int) -> None:
        is_long = rows > SHORT_READ_ROWS
        self.credits[is_long] = max(FAILURE, min(self.credits[is_long] + amount, CREDIT_MAX))
