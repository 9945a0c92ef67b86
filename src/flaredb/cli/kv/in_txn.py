"""Data commands on the data of transactions: a transaction with the methods of a client."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING, Any

import click

from flaredb.cli.kv.kinds import check_no_family
from flaredb.client.core.results import SwapResult
from flaredb.errors import KeyExistsError

if TYPE_CHECKING:
    from flaredb.client.aio_calls import AsyncCalls
    from flaredb.client.txn.aio_transaction import Transaction

BATCH_KEYS = 1_000


class InTransaction:
    """What the commands call that can be part of a transaction."""

    def __init__(self, txn: Transaction, client: AsyncCalls) -> None:
        self.txn = txn
        self.client = client
        self.has_failed = False
        """Whether a line of the shell has failed since the transaction began. It can only be rolled back then."""

    async def get(self, key: bytes, **options: Any) -> bytes | None:
        """See AsyncCalls.get."""
        _check(options)
        return await self.txn.get(key)

    async def get_many(self, keys: Iterable[bytes], **options: Any) -> list[bytes | None]:
        """See AsyncCalls.get_many."""
        _check(options)
        return await self.txn.get_many(keys)

    def scan(self, *bounds: bytes | None, cf: str | None, timeout: float | None, **wanted: Any) -> AsyncIterator[Any]:
        """See AsyncCalls.scan."""
        _check({"cf": cf, "timeout": timeout})
        return self.txn.scan(*bounds, **wanted)

    async def put(self, key: bytes, value: bytes, **options: Any) -> None:
        """See AsyncCalls.put."""
        _check(options)
        await self.txn.put(key, value, ttl=options.get("ttl"))

    async def put_if_absent(self, key: bytes, value: bytes, **options: Any) -> bool:
        """See AsyncCalls.put_if_absent."""
        _check(options)
        try:
            await self.txn.insert(key, value, ttl=options.get("ttl"))
        except KeyExistsError:
            return False
        return True

    async def compare_and_swap(self, key: bytes, old: bytes | None, new: bytes | None, **options: Any) -> SwapResult:
        """See AsyncCalls.compare_and_swap."""
        _check(options)
        found = await self.txn.get_for_update(key)
        if found == old:
            await (self.txn.delete(key) if new is None else self.txn.put(key, new))
        return SwapResult(found == old, found)

    async def increment(self, key: bytes, by: int, **options: Any) -> int:
        """See AsyncValues.increment."""
        _check(options)
        return await self.txn.increment(key, by)

    async def ttl(self, key: bytes, **_options: Any) -> float | None:
        """See AsyncCalls.ttl."""
        return await self.txn.ttl(key)

    async def expire(self, key: bytes, ttl: float, **_options: Any) -> bool:
        """See AsyncValues.expire."""
        return await self.txn.expire(key, ttl)

    async def persist(self, key: bytes, **_options: Any) -> bool:
        """See AsyncValues.persist."""
        return await self.txn.persist(key)

    async def delete_many(self, keys: Iterable[bytes], **options: Any) -> None:
        """See AsyncCalls.delete_many."""
        _check(options)
        await self.txn.delete_many(keys)

    async def delete_range(
        self, start: bytes | None, end: bytes | None, *, prefix: bytes | None, everything: bool, **options: Any
    ) -> None:
        """See AsyncCalls.delete_range."""
        del everything
        _check(options)
        async for keys in batches(self.txn.scan(start, end, prefix=prefix, keys_only=True)):
            await self.txn.delete_many(keys)

    def __getattr__(self, name: str) -> Any:
        raise click.UsageError("a transaction cannot do this command: commit it or roll it back")


async def batches(keys: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    """The keys of a scan in lists of BATCH_KEYS."""
    batch = []
    async for key in keys:
        batch.append(key)
        if len(batch) == BATCH_KEYS:
            yield batch
            batch = []
    if batch:
        yield batch


def _check(options: dict[str, Any]) -> None:
    check_no_family(options.get("cf"))
