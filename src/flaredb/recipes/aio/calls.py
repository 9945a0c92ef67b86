"""Calls that recipes need, alike on a database, on raw data and on TiKV."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, cast

from flaredb import SwapResult
from flaredb.aio import Database, Transaction
from flaredb.client.interface import as_bytes, now_s
from flaredb.client.views.aio_transaction import TypedTransaction
from flaredb.client.views.aio_view import View
from flaredb.client.views.joining import joined
from flaredb.errors import NotSupportedError, WatchLostError, WrongLoopError
from flaredb.recipes.aio.tasks import Db, Event, check_client, is_set_within

if TYPE_CHECKING:
    from flaredb.client.interface.events import CommitEvent

Txn = Transaction | TypedTransaction[Any, Any]
DbOrView = Db | View[Any, Any]
Key = bytes | str
"""Text is for a view, and is stored as UTF-8."""

FREE = b""
"""TiKV cannot delete by compare-and-swap. There a key that nobody has may have this value instead of none."""

POLL_S = 0.1
"""The pause between two polls where there are no watches."""


def locate(db: DbOrView, key: Key, what: str) -> tuple[Db, bytes]:
    """The client or database of bytes, and a recipe's key in it. ``what`` names the key in errors: TypeError."""
    if isinstance(db, View):
        return check_client(db.raw), db.view(key).prefix
    return check_client(db), as_bytes(cast(bytes, key), what)


def transaction_of(db: Db, txn: Txn) -> Transaction:
    """The transaction that a recipe joins. Errors: TypeError on raw data; ValueError for another database."""
    if not isinstance(db, Database):
        raise TypeError("raw data cannot join a transaction: give this recipe a database from open(), not connect()")
    found: Transaction = joined(db, txn, (Transaction,))
    return found


async def occupy(db: Db, key: bytes, owner: bytes, ttl: float) -> SwapResult:
    """Write ``owner`` if the key is free."""
    result = await db.compare_and_swap(key, None, owner, ttl=ttl)
    if result.previous == FREE:
        return await db.compare_and_swap(key, FREE, owner, ttl=ttl)
    return result


async def vacate(db: Db, key: bytes, owner: bytes) -> None:
    """Free the key if ``owner`` has it."""
    try:
        await db.compare_and_swap(key, owner, None)
    except NotSupportedError:
        await db.compare_and_swap(key, owner, FREE, ttl=1)  # TiKV cannot delete by a swap


def seconds_until(due_s: float | None, at_most: float) -> float:
    """The time left until a deadline, None for none, but ``at_most``."""
    return at_most if due_s is None else min(at_most, due_s - now_s())


class Alarm:
    """Wakes its owner when a key of [low, high) changes."""

    def __init__(self, db: Db, low: bytes, high: bytes) -> None:
        self._db = db
        self.range = low, high
        self._watch: Any = None
        self.is_set = False
        """True once it notices all changes. What was read before must be read again."""

    async def set(self) -> None:
        """Begin to notice changes. Errors: ClientError."""
        try:
            self._watch = await self._db.watch(*self.range)
        except NotSupportedError:
            self._watch = None
        self.is_set = True

    @property
    def is_blind(self) -> bool:
        """True if ``wait`` may have returned for a change that it has not shown to ``matters``."""
        return self._watch is None

    async def wait(self, timeout: float, matters: Callable[[bytes, bytes | None], bool]) -> bool:
        """Wait for a key and its new value that matter. False after ``timeout`` seconds. Pre: ``is_set``."""
        if self._watch is None:
            await is_set_within(Event(), min(timeout, POLL_S))
            return True
        due_s, has_rung = now_s() + timeout, False
        with self._or_blind():
            while event := await self._watch.next(0 if has_rung else max(0, due_s - now_s())):
                has_rung |= matters(event.key, event.value)
        return has_rung or self.is_blind

    async def wait_in_turn(self, alarm: float, timeout: float) -> list[CommitEvent]:
        """The next changes in a database. They wake only one of the alarms of this range that wait so.

        So does the end of ``alarm`` seconds, and the others wait on, until ``timeout``. Pre: ``is_set``.
        """
        if self._watch is None:
            await is_set_within(Event(), min(alarm, timeout, POLL_S))
            return []
        with self._or_blind():
            return cast("list[CommitEvent]", await self._watch._next_in_turn(alarm, timeout))
        return []

    @contextmanager
    def _or_blind(self) -> Iterator[None]:
        try:
            yield
        except WatchLostError:
            self._watch, self.is_set = None, False
        except WrongLoopError:  # in a finalizer: poll
            self._watch = None
