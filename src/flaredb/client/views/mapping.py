"""A synchronous view as a MutableMapping."""

from collections.abc import ItemsView, Iterator, MutableMapping, ValuesView
from contextlib import suppress
from typing import Any, TypeVar, cast

from flaredb.client.interface import REQUIRED

K = TypeVar("K")
V = TypeVar("V")


class StoredMapping(MutableMapping[K, V]):
    """The pairs of a database, transaction or view, by its ``mapping()``, in the order of the keys. It caches nothing.

    On a database each method is atomic, and an iteration shows one moment. ``len`` counts all keys.
    """

    def __init__(self, view: Any) -> None:
        self._view = view

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self._view.prefix!r} of {self._view._calls!r}>"

    def __getitem__(self, key: K) -> V:
        return cast(V, self._view[key])

    def __contains__(self, key: Any) -> bool:
        return key in self._view

    def __iter__(self) -> Iterator[K]:
        return cast("Iterator[K]", iter(self._view))

    def __reversed__(self) -> Iterator[K]:
        return cast("Iterator[K]", iter(self._view.scan(keys_only=True, reverse=True)))

    def __len__(self) -> int:
        return int(self._view.count())

    def __bool__(self) -> bool:
        return bool(list(self._view.scan(keys_only=True, limit=1)))

    def items(self) -> ItemsView[K, V]:
        """The pairs, which one scan reads."""
        return _Items(self)

    def values(self) -> ValuesView[V]:
        """The values, which one scan reads."""
        return _Values(self)

    def __setitem__(self, key: K, value: V) -> None:
        self._view[key] = value

    def __delitem__(self, key: K) -> None:
        """Remove a key, even if its value does not decode. Errors: KeyError if it has none."""
        if self._view._calls.get_and_delete(self._view._coding.name(key)) is None:
            raise KeyError(key)

    def pop(self, key: K, default: Any = REQUIRED) -> Any:
        """Remove a key and return its value, or ``default``. Errors: KeyError without one."""
        return self._view.pop(key, default)

    def popitem(self) -> tuple[K, V]:
        """Remove and return the first pair. No two callers get the same. Errors: KeyError if there is none."""
        while first := list(self._view.scan(keys_only=True, limit=1)):
            with suppress(KeyError):  # another caller was quicker
                return first[0], self._view.pop(first[0])
        raise KeyError("popitem(): the mapping is empty")

    def setdefault(self, key: K, default: Any = None) -> Any:
        """Write ``default`` unless the key has a value, and return the value afterwards."""
        found = self._view.get(key, REQUIRED)  # as with a dict, a default that is not needed need not be storable
        return self._view.setdefault(key, default) if found is REQUIRED else found

    def update(self, other: Any = (), /, **named: V) -> None:
        """Write the pairs of a mapping or an iterable, all or none."""
        self._view.put_many(dict(other, **named))

    def clear(self) -> None:
        """Remove all keys, as ``delete_range(everything=True)`` does."""
        self._view.delete_range(everything=True)


class _Items(ItemsView[K, V]):
    _mapping: StoredMapping[K, V]

    def __iter__(self) -> Iterator[tuple[K, V]]:
        return cast("Iterator[tuple[K, V]]", iter(self._mapping._view.items()))


class _Values(ValuesView[V]):
    _mapping: StoredMapping[Any, V]

    def __iter__(self) -> Iterator[V]:
        return cast("Iterator[V]", iter(self._mapping._view.values()))

    def __contains__(self, value: object) -> bool:
        return any(found == value for found in self)
