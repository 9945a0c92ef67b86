"""Runs the transactions of an import without committing them, so that a dry run fails where the import would."""

import sqlite3
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any


class DryRun:
    """Stands in for the database. What would be committed goes to a temporary file, for later transactions to read."""

    def __init__(self, database: Any) -> None:
        self._database = database
        self._written = sqlite3.connect("")
        self._written.execute("CREATE TABLE pairs (key BLOB PRIMARY KEY, value BLOB)")

    def close(self) -> None:
        """Remove the temporary file."""
        self._written.close()

    async def run_transaction[T](self, work: Callable[[Any], Awaitable[T]], timeout: float | None) -> T:
        """Errors: those of ``work``; OSError if the temporary file cannot be written."""

        async def rolled_back(txn: Any) -> T:
            with self._written:
                result = await work(_Overlay(txn, self._written))
                await txn.rollback()
            return result

        try:
            result: T = await self._database.run_transaction(rolled_back, timeout=timeout)
        except sqlite3.OperationalError as error:
            raise OSError(f"a dry run needs room for the rows in TMPDIR: {error}") from error
        return result


class _Overlay:
    """The calls that writes of rows make. Writes also go to the real transaction, which checks their sizes."""

    def __init__(self, txn: Any, written: sqlite3.Connection) -> None:
        self._txn = txn
        self._written = written
        self._client = txn._client
        self.join, self.lock, self._run, self._operations = txn.join, txn.lock, txn._run, txn._operations

    @property
    def start_ts(self) -> int:
        return int(self._txn.start_ts)

    async def get(self, key: bytes) -> bytes | None:
        return (await self.get_dict([key])).get(key)

    async def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        return list(map((await self.get_dict(keys)).get, keys))

    async def get_dict(self, keys: Iterable[bytes]) -> dict[bytes, bytes]:
        found = await self._txn.get_dict(keys := list(keys))
        for key in keys:
            found.update(self._written.execute("SELECT key, value FROM pairs WHERE key = ?", (key,)))
        return {key: value for key, value in found.items() if value is not None}

    async def put_many(self, pairs: Mapping[bytes, bytes], ttl: Any = None) -> None:
        await self._txn.put_many(pairs, ttl=ttl)
        self._written.executemany("REPLACE INTO pairs VALUES (?, ?)", pairs.items())

    async def delete_many(self, keys: Iterable[bytes]) -> None:
        await self._txn.delete_many(keys := list(keys))
        self._written.executemany("REPLACE INTO pairs VALUES (?, NULL)", zip(keys))
