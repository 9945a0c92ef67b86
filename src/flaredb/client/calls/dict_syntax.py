"""Reads and writes in the syntax of a dict, for everything synchronous that has get, scan, put and delete."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, MutableMapping
from typing import Any, cast

from flaredb.client.core.limits import Buffer
from flaredb.client.core.results import Row


class DictReads:
    """``db[b"k"]``, ``b"k" in db``, keys, values and items."""

    def get(self, key: Buffer) -> bytes | None:
        """The value, or None if there is none."""
        raise NotImplementedError

    def scan(self, *args: Any, **named: Any) -> Iterator[Any]:
        """Rows, or keys with ``keys_only``."""
        raise NotImplementedError

    def __getitem__(self, key: Buffer) -> bytes:
        """The value of a key. Errors: KeyError if the key is missing, and those of get."""
        value = self.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __contains__(self, key: Buffer) -> bool:
        return self.get(key) is not None

    def __iter__(self) -> Iterator[bytes]:
        """All keys, lazily and in order."""
        return self.scan(keys_only=True)

    def keys(self, prefix: Buffer = b"") -> Iterator[bytes]:
        """The keys with a prefix, lazily and in order."""
        return self.scan(prefix=prefix, keys_only=True)

    def values(self, prefix: Buffer = b"") -> Iterator[bytes]:
        """The values of the keys with a prefix, lazily and in the order of the keys."""
        return (value for _, value in self.scan(prefix=prefix))

    def items(self, prefix: Buffer = b"") -> Iterator[Row]:
        """(key, value) of the keys with a prefix, lazily and in order."""
        return self.scan(prefix=prefix)


class DictWrites:
    """``db[b"k"] = b"v"`` and ``del db[b"k"]``."""

    def put(self, key: Buffer, value: Buffer) -> None:
        """Write a pair."""
        raise NotImplementedError

    def delete(self, key: Buffer) -> None:
        """Remove a key."""
        raise NotImplementedError

    def __setitem__(self, key: Buffer, value: Buffer) -> None:
        self.put(key, value)

    def __delitem__(self, key: Buffer) -> None:
        """Remove a key. Unlike with a dict, it need not exist."""
        self.delete(key)


class AsMapping:
    """The call that gives a database or transaction the whole protocol of a dict."""

    def mapping(self) -> MutableMapping[bytes, bytes]:
        """All pairs as a MutableMapping, such as ``shelve`` needs. It has a ``len``, and is false if it is empty."""
        from flaredb._sync.views.calls import TypedWrites
        from flaredb.client.views.coding import Coding  # here, because programs that store bytes need no views
        from flaredb.codecs import binary

        return TypedWrites(self, Coding(binary())).mapping()


class AsyncDictReads:
    """keys, values and items. Asyncio has none of the syntax: its reads need ``await``."""

    def keys(self, prefix: Buffer = b"") -> AsyncIterator[bytes]:
        """The keys with a prefix, lazily and in order."""
        return cast("AsyncIterator[bytes]", cast(Any, self).scan(prefix=prefix, keys_only=True))

    def values(self, prefix: Buffer = b"") -> AsyncIterator[bytes]:
        """The values of the keys with a prefix, lazily and in the order of the keys."""
        return (value async for _, value in self.items(prefix))

    def items(self, prefix: Buffer = b"") -> AsyncIterator[Row]:
        """(key, value) of the keys with a prefix, lazily and in order."""
        return cast("AsyncIterator[Row]", cast(Any, self).scan(prefix=prefix))


class AsyncAsMapping:
    """See AsyncDictReads."""


class AsyncDictWrites:
    """See AsyncDictReads."""
