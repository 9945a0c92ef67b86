"""Generated from client/tables/aio_source.py by scripts/gen_sync_calls.py: change that file instead."""

from collections.abc import Callable, Iterable
from typing import Protocol

from flaredb._sync.interface.calls import DatabaseWatch
from flaredb._sync.interface.transactions import Snapshot, Transaction
from flaredb.client.interface import Deadline, Isolation, ScanSpec, Timeout
from flaredb.client.interface.plans import Guess
from flaredb.txn.answers import PairsAnswer
from flaredb.txn.index_lookup import IndexLookup


class Source(Protocol):
    """These calls of Database, which imports the tables."""

    def get(self, key: bytes, *, timeout: Timeout = ...) -> bytes | None:
        """As Database.get."""

    def get_many(self, keys: Iterable[bytes], *, timeout: Timeout = ...) -> list[bytes | None]:
        """As Database.get_many."""

    def _first_rows(self, spec: ScanSpec | IndexLookup, extra_key: bytes, deadline: Deadline) -> PairsAnswer | None:
        """As Database._first_rows."""

    def _write_if(self, guess: Guess, otherwise: Callable[[Transaction], None], timeout: Timeout) -> bool:
        """As Database._write_if."""

    def ttl(self, key: bytes, *, timeout: Timeout = ...) -> float | None:
        """As Database.ttl."""

    def count(self, start: bytes, end: bytes, *, timeout: Timeout = ...) -> int:
        """As Database.count."""

    def delete_range(self, start: bytes, end: bytes, *, in_batches: bool = ..., timeout: Timeout = ...) -> None:
        """As Database.delete_range."""

    def run_transaction[T](
        self,
        work: Callable[[Transaction], T],
        *,
        isolation: Isolation | None = ...,
        timeout: Timeout = ...,
    ) -> T:
        """As Database.run_transaction."""

    def snapshot(self, *, timeout: Timeout = ...) -> Snapshot:
        """As Database.snapshot."""

    def watch(
        self,
        start: bytes,
        end: bytes,
        *,
        after: str | int | Snapshot | None,
        old_values: bool,
        timeout: Timeout = ...,
    ) -> DatabaseWatch:
        """As Database.watch."""
