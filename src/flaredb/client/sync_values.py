"""Generated from aio_values.py by scripts/gen_sync_calls.py: change that file and run the script."""

from __future__ import annotations

from datetime import timedelta

from flaredb.client.core.limits import Buffer
from flaredb.client.core.operations import Operations
from flaredb.client.core.steps import Plan, T
from flaredb.model.modify import Action


class SyncValues:
    """Changes of one value that depend on the value, in one round trip.

    Every replica computes them in the order of the log, so any number of clients can change a key at the same time.
    On TiKV the client reads and swaps until no other client comes in between.

    Common to all: ``ttl`` is the time in seconds until a value expires that this call creates; a value that exists
    keeps its own. If the outcome is unknown, an UndeterminedError says so, because a repetition would count twice.
    """

    _operations: Operations

    def _run(self, plan: Plan[T]) -> T:
        raise NotImplementedError

    def increment(
        self,
        key: Buffer,
        by: int = 1,
        *,
        ttl: float | timedelta | None = None,
        idempotent: bool | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Add ``by`` to a counter and return the sum. No value counts as 0.

        The value is an integer of 64 bits as decimal text, as Redis has it. Errors: RequestRefusedError for any other
        value, and if the sum has more bits. ``idempotent``: it does no harm to add twice, so if the outcome is unknown
        the client repeats the call: right for numbers that only have to be new.
        """
        plan = self._operations.count_with(Action.INCREMENT, key, by, ttl, cf, timeout, idempotent)
        return self._run(plan)

    def minimum(
        self,
        key: Buffer,
        number: int,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Write ``number`` unless the value is less, and return the value afterwards. Values as for increment."""
        return self._run(self._operations.count_with(Action.MINIMUM, key, number, ttl, cf, timeout))

    def maximum(
        self,
        key: Buffer,
        number: int,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Write ``number`` unless the value is greater, and return the value afterwards. Values as for increment."""
        return self._run(self._operations.count_with(Action.MAXIMUM, key, number, ttl, cf, timeout))

    def append(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> int:
        """Add ``value`` at the end of the key's value, and return the new length in bytes.

        Errors: RequestRefusedError if the value would have more than 8 MiB.
        """
        return self._run(self._operations.append(key, value, ttl, cf, timeout))

    def get_and_set(
        self,
        key: Buffer,
        value: Buffer,
        *,
        ttl: float | timedelta | None = None,
        cf: str | None = None,
        timeout: float | None = None,
    ) -> bytes | None:
        """Write a pair and return the value before, None if there was none. ``ttl`` as for put."""
        return self._run(self._operations.change(Action.REPLACE, key, value, ttl, cf, timeout))

    def get_and_delete(self, key: Buffer, *, cf: str | None = None, timeout: float | None = None) -> bytes | None:
        """Remove a key and return the value that it had, None if it had none."""
        return self._run(self._operations.change(Action.REMOVE, key, b"", None, cf, timeout))

    def expire(self, key: Buffer, ttl: float | timedelta, *, timeout: float | None = None) -> bool:
        """Let a key of the default column family expire ``ttl`` seconds from now. False if it has no value."""
        return self._run(self._operations.set_ttl(key, ttl, timeout))

    def persist(self, key: Buffer, *, timeout: float | None = None) -> bool:
        """Let a key of the default column family never expire. False if it has no value."""
        return self._run(self._operations.set_ttl(key, None, timeout))
