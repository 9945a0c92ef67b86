"""Replicates the rows that a leader writes: one request at a time, in order, and only in the leader's own term.

Several requests at once could leave holes: one may be refused while a later one is accepted. One that is proposed again
in a later term could undo what another leader has written in between, such as the bound of the allocated ids.
"""

from collections.abc import Callable
from typing import Any

from flaredb.model.commands import Command, Get, Operation, Request, Write
from flaredb.model.errors import RegionError
from flaredb.store.replicas.peer import Peer

REQUEST_BYTES_MAX = 1024 * 1024
LAZY_MS = 1_000
"""If no answer waits for some rows, delay them by up to this long, so that they share a request with later ones."""

_ANY_KEY = b"\x00"


class RegionWriter:
    """Writes of one leadership. After a failure it writes nothing more: the core that staged the rows must be dropped.

    Invariant: ``_waiting`` is called once everything staged before is applied on this member.
    """

    def __init__(self, term: int) -> None:
        self.term = term
        self.failure = ""
        """Why a request failed; "" while none has."""

        self._operations: list[Operation] = []
        self._waiting: list[Callable[[], None]] = []
        self._is_busy = False
        self._is_closed = False
        self._lazy_until_ms: int | None = None

    def stage(self, operations: list[Operation]) -> None:
        """Add operations behind all earlier ones."""
        self._operations += operations

    def when_applied(self, then: Callable[[], None]) -> None:
        """Call ``then`` when everything staged so far is applied, and a quorum has confirmed this leader since now."""
        self._waiting.append(then)

    def close(self) -> None:
        """Drop all callbacks, because the leadership is over: a request under way may still be applied."""
        self._is_closed = True

    def next_deadline_ms(self) -> int | None:
        """When the delay of rows that no answer waits for ends; None if there are none."""
        return self._lazy_until_ms

    def take_request(self, peer: Peer, now_ms: int) -> Request | None:
        """The next request to the region, or None if none is due."""
        if self._is_busy or self.failure or not (self._waiting or self._is_due(now_ms)):
            return None
        self._is_busy = True
        self._lazy_until_ms = None
        command, is_all = self._next_command()
        waiting: list[Callable[[], None]] = []
        if is_all:
            waiting, self._waiting = self._waiting, waiting

        def on_result(result: Any) -> None:
            self._is_busy = False
            if isinstance(result, RegionError):
                self.failure = str(result)
                return
            if self._is_closed:
                return
            for then in waiting:
                then()

        region = peer.region
        return Request(
            on_result,
            command,
            region.id,
            region.epoch.version,
            peer.meta.id,
            peer.meta.store_id,
            term=self.term,
            only_in_term=True,
        )

    def _is_due(self, now_ms: int) -> bool:
        if not self._operations:
            return False
        if self._lazy_until_ms is None:
            self._lazy_until_ms = now_ms + LAZY_MS
        return now_ms >= self._lazy_until_ms

    def _next_command(self) -> tuple[Command, bool]:
        """The next write with the oldest operations. If there are none, a read, which has a quorum confirm the leader
        as well. The second item is True if nothing is left."""
        size_bytes = count = 0
        for operation in self._operations:
            more_bytes = sum(len(part) for part in operation[2:] if isinstance(part, bytes))
            if count and size_bytes + more_bytes > REQUEST_BYTES_MAX:
                break
            size_bytes += more_bytes
            count += 1
        if not count:
            return Get(0, _ANY_KEY), True
        operations, self._operations = self._operations[:count], self._operations[count:]
        return Write(operations, size_bytes), not self._operations
