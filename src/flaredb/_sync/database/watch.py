"""Generated from client/database/aio_watch.py by scripts/gen_sync_calls.py: change that file instead."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Self

from flaredb._sync.txn.runner import SyncRunner
from flaredb.client.core.limits import Timeout
from flaredb.support.lazy_types import lazy_types

if TYPE_CHECKING:
    # Programs that do not watch start without this code.
    from flaredb.client.core.txn.events import CommitEvent, Committed
    from flaredb.client.core.txn.watch.watching import CommitWatching
else:
    [CommitEvent, Committed] = lazy_types("flaredb.client.core.txn.events", "CommitEvent", "Committed")
    [CommitWatching] = lazy_types("flaredb.client.core.txn.watch.watching", "CommitWatching")


class DatabaseWatch(Iterator["CommitEvent"]):
    """An endless iterator over the changes of a range, in commit order. Only one thread or task may use it at a time.

    The versions that it has yet to read are kept until it is closed or collected, or was not used for an hour.
    """

    def __init__(self, client: SyncRunner, watching: CommitWatching) -> None:
        self._client = client
        self._watching = watching
        self._check_values: Callable[[list[bytes | None]], None] | None = None
        """Sees the values of events before they are returned. While it raises, the watch stays where it is."""
        self._is_checked = False

    @property
    def revision(self) -> str:
        """The position to resume from: ``watch(..., after=revision)`` returns what follows the last event."""
        return self._watching.revision

    def close(self) -> None:
        """Release the old versions that are kept for this watch, as the end of ``with`` does."""
        self._watching.close()

    def __del__(self) -> None:
        self.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> CommitEvent:
        event = self.next()
        assert event is not None
        return event

    def next(self, timeout: Timeout = None) -> CommitEvent | None:
        """The next event; None if there is none within ``timeout`` seconds. Errors: the same as when iterating."""
        return self._take(self._watching.pop, timeout, whole=False)

    def next_transaction(self, timeout: Timeout = None) -> Committed | None:
        """The next transaction's events, or those that ``next`` has not returned; None after ``timeout`` seconds."""
        return self._take(self._watching.pop_transaction, timeout, whole=True)

    def transactions(self) -> Iterator[Committed]:
        """Iterate over whole transactions, as ``next_transaction`` returns them."""
        while (found := self.next_transaction()) is not None:
            yield found

    def _next_in_turn(self, alarm: float, timeout: float) -> list[CommitEvent]:
        """All events that have come, once it is this watch's turn. It asks for one after ``alarm`` seconds."""
        now_ms = self._watching.due_ms(0) or 0
        fetch = self._watching.fetch_in_turn(now_ms + math.ceil(alarm * 1000), now_ms + math.ceil(timeout * 1000))
        self._client._fetch_events(fetch, timeout)
        return list(iter(self._watching.pop, None))

    def _take[T](self, pop: Callable[[], T | None], timeout: Timeout, whole: bool) -> T | None:
        due_ms = self._watching.due_ms(timeout)
        if not self._check(due_ms):
            return None
        if (found := pop()) is None:
            self._is_checked = False
            self._client._fetch_events(self._watching.fetch(due_ms, whole), timeout)
            return pop() if self._check(due_ms) else None
        return found

    def _check(self, due_ms: int | None) -> bool:
        """False if the time is up. A watch outlasts an outage, so its check must too."""
        while self._check_values is not None and not self._is_checked:
            try:
                self._check_values(self._watching.ready_values())
                self._is_checked = True
            except TimeoutError:
                if due_ms is not None and due_ms <= (self._watching.due_ms(0) or 0):
                    return False
        return True
