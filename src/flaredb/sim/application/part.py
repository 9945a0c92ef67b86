"""What the parts of the application have in common. They use only the public client."""

from collections.abc import Awaitable, Callable
from functools import cache
from random import Random
from typing import Any

from flaredb import aio
from flaredb.sim.world import Violation


class Connection:
    """The clients of one process."""

    def __init__(self, db: aio.Database, raw: aio.Client) -> None:
        self.db, self.raw = db, raw
        self.declared: Callable[[Callable[[aio.Database], Any]], Any] = cache(lambda declare: declare(db))
        """The table or recipe that a function declares. A process keeps it, with all that it has cached."""


Call = Callable[[Connection], Awaitable[None]]


class Part:
    """Calls on some data, and what all processes have learned about that data so far.

    Any call may fail or be cancelled at any ``await``. It raises Violation if a result is wrong.
    """

    def __init__(self, rng: Random) -> None:
        self.rng = rng

    def calls(self) -> list[Call]:
        """The calls among which a caller chooses; frequent ones are repeated."""
        raise NotImplementedError

    def races(self) -> list[list[Call]]:
        """Sets of calls that all callers make for a while. Other calls would hide their bugs, as by a lock."""
        return [self.calls()]

    async def prepare(self, on: Connection) -> None:
        """Write the first data, before any fault. Called again if it fails."""

    async def audit(self, on: Connection) -> None:
        """Check the data after healing, when all calls have ended. Called again if it fails."""


def expect(is_true: object, otherwise: str) -> None:
    """Errors: Violation."""
    if not is_true:
        raise Violation(f"application: {otherwise}")
