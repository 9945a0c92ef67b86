"""The syntax of a dict for synchronous views, as client/calls/dict_syntax.py has it for bytes."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, MutableMapping
from typing import Any, Generic, TypeVar

from flaredb.client.views.coding import Coding
from flaredb.client.views.mapping import StoredMapping

K = TypeVar("K")
V = TypeVar("V")


class TypedDictReads(Generic[K, V]):
    """``view[key]``, ``key in view``, keys, values and items."""

    _calls: Any
    _coding: Coding[K, V]

    def scan(self, *args: Any, **named: Any) -> Iterator[Any]:
        """Rows, or keys with ``keys_only``."""
        raise NotImplementedError

    def __getitem__(self, key: K) -> V:
        """The value of a key. Errors: KeyError if the key is missing, and those of get."""
        name = self._coding.name(key)
        data = self._calls.get(name)
        if data is None:
            raise KeyError(key)
        return self._coding.pair((name, data))[1]

    def __contains__(self, key: K) -> bool:
        return self._calls.get(self._coding.name(key)) is not None

    def __iter__(self) -> Iterator[K]:
        """All keys, lazily and in order."""
        return self.keys()

    def keys(self, prefix: K | None = None) -> Iterator[K]:
        """The keys with a prefix, lazily and in order."""
        return self.scan(prefix=prefix, keys_only=True)

    def values(self, prefix: K | None = None) -> Iterator[V]:
        """The values of the keys with a prefix, lazily and in the order of the keys."""
        return (value for _, value in self.scan(prefix=prefix))

    def items(self, prefix: K | None = None) -> Iterator[tuple[K, V]]:
        """(key, value) of the keys with a prefix, lazily and in order."""
        return self.scan(prefix=prefix)


class TypedDictWrites(Generic[K, V]):
    """``view[key] = value`` and ``del view[key]``."""

    _calls: Any
    _coding: Coding[K, V]

    def __setitem__(self, key: K, value: V) -> None:
        self._calls.put(*self._coding.row(key, value))

    def __delitem__(self, key: K) -> None:
        """Remove a key. Unlike with a dict, it need not exist."""
        self._calls.delete(self._coding.name(key))

    def mapping(self) -> MutableMapping[K, V]:
        """All pairs as a MutableMapping, such as ``shelve`` needs. It has a ``len``, and is false if it is empty."""
        return StoredMapping(self)


class AsyncTypedDictReads(Generic[K, V]):
    """keys, values and items. A view for asyncio has none of the syntax: its reads need ``await``."""

    def scan(self, *args: Any, **named: Any) -> AsyncIterator[Any]:
        """Rows, or keys with ``keys_only``."""
        raise NotImplementedError

    def keys(self, prefix: K | None = None) -> AsyncIterator[K]:
        """The keys with a prefix, lazily and in order."""
        return self.scan(prefix=prefix, keys_only=True)

    def values(self, prefix: K | None = None) -> AsyncIterator[V]:
        """The values of the keys with a prefix, lazily and in the order of the keys."""
        return (value async for _, value in self.scan(prefix=prefix))

    def items(self, prefix: K | None = None) -> AsyncIterator[tuple[K, V]]:
        """(key, value) of the keys with a prefix, lazily and in order."""
        return self.scan(prefix=prefix)


class AsyncTypedDictWrites(Generic[K, V]):
    """See AsyncTypedDictReads."""
