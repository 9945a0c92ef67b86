"""Finds the parts of a value that read back with another meaning (docs/design/tables.md#values)."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping
from enum import Enum
from functools import lru_cache
from itertools import accumulate, chain, compress, count, repeat
from operator import eq, getitem, is_, methodcaller, not_
from typing import Any, NamedTuple

from msgspec import UNSET

from flaredb.values.comparing import LEAVES, SEQUENCES, Difference, class_of, field_names, fields_of, is_equal


class Change(NamedTuple):
    """A part that reads back as another."""

    path: str
    given: Any
    read: Any
    owner: Any = None
    """The innermost class around it that has code which runs at each read, if there is one."""

    is_compared: bool = True
    """False within a field that its class leaves out of comparisons."""

    def __str__(self) -> str:
        return str(Difference(self.path, self.given, self.read))

    @property
    def is_enum_value(self) -> bool:
        """True if a model is configured to hold the value of this member."""
        config = getattr(self.owner, "model_config", {})
        return isinstance(self.given, Enum) and bool(config.get("use_enum_values") and self.given.value == self.read)


Found = Iterator[tuple[int, Change]]
"""Changes, each with the position of its value."""


def changes(given: Any, read: Any, trusts_eq: bool = False) -> list[Change]:
    """Equal parts have the same meaning, and so have a tuple and a list.

    ``trusts_eq``: ``compare_fields`` holds for the declared classes.
    """
    if trusts_eq and _are_equal(given, read):
        return []
    return [change for _, change in _Walk(trusts_eq).of_values([given], [read])]


def name_unfit_part(error: Exception, value: Any, encode: Callable[[Any], object]) -> None:
    """Add to the error of an encoder where the value has the first part that it refuses. Pre: it has no cycle."""
    if path := _unfit_path(value, encode, type(error)):
        error.args = (f"{error} (in {path.removeprefix('.')})",)


def _unfit_path(value: Any, encode: Callable[[Any], object], kind: type[Exception]) -> str:
    parts: Iterable[tuple[Any, Any]]
    step, parts = "[{!r:.40}]", enumerate(value) if isinstance(value, SEQUENCES) else ()
    if (fields := fields_of(value)) is not None:
        step, parts = ".{}", [(name, part) for name, part in fields.items() if part is not UNSET]
    for name, part in value.items() if isinstance(value, Mapping) else parts:
        try:
            encode(part)
        except Exception as error:
            if isinstance(error, kind):
                return step.format(name) + _unfit_path(part, encode, kind)
    return ""


def compare_fields(classes: Iterable[Any]) -> bool:
    """False if the == of one of these classes of records, or of a subclass, may overlook a field."""
    for kind in classes:  # every write asks this, and a generator would take twice as long
        if not _compares_fields(kind) or ((derived := kind.__subclasses__()) and not compare_fields(derived)):
            return False
    return True


@lru_cache(maxsize=1024)
def _compares_fields(kind: Any) -> bool:
    code = getattr(kind.__eq__, "__code__", None)
    is_own = code is not None and code.co_qualname not in ("__create_fn__.<locals>.__eq__", "BaseModel.__eq__")
    return not is_own and field_names(kind) == field_names(kind, True)


def has_hooks(kind: Any) -> bool:
    """True if code of the class may change a record when it is read."""
    return any(hasattr(kind, name) for name in ("__post_init__", "__attrs_attrs__", "__pydantic_fields__"))


class _Walk(NamedTuple):
    """It takes all values at one place of a type together, so that the loops over them run in C."""

    trusts_eq: bool

    def changes(self, given: list[Any], read: list[Any]) -> Found:
        if (self.trusts_eq or LEAVES.issuperset(map(type, given))) and _are_equal(given, read):
            return iter(())
        return self.of_values(given, read)

    def of_values(self, given: list[Any], read: list[Any]) -> Found:
        types = list(map(type, given))
        for kind in (kinds := dict.fromkeys(types)):
            places, own, other = range(len(given)), given, read
            if len(kinds) > 1:
                places, own, other = _where(map(is_, types, repeat(kind)), places, own, other)
            if not all(fits := _fits(kind, own, other)):
                for at, part, found in zip(*_where(map(not_, fits), places, own, other), strict=True):
                    yield at, Change("", part, found)
                places, own, other = _where(fits, places, own, other)
            for at, change in self.of_parts(kind, own, other):
                yield places[at], change

    def of_parts(self, kind: Any, given: list[Any], read: list[Any]) -> Found:
        if field_names(kind) is not None:
            return self.of_records(kind, given, read)
        if issubclass(kind, Mapping):
            return self.of_mappings(given, read)
        return self.of_sequences(given, read) if issubclass(kind, SEQUENCES) else iter(())

    def of_records(self, kind: Any, given: list[Any], read: list[Any]) -> Found:
        compared = field_names(kind, True) or ()
        for name in (field_names(kind) or ()) + ("__pydantic_extra__",) * hasattr(kind, "model_extra"):
            own, other = (list(map(getattr, each, repeat(name), repeat(UNSET))) for each in (given, read))
            step = f".{name}" * (name != "__pydantic_extra__")
            for at, (path, part, found, owner, is_compared) in self.changes(own, other):
                owner = owner or (kind if has_hooks(kind) else None)
                yield at, Change(step + path, part, found, owner, is_compared and (name in compared or not step))

    def of_sequences(self, given: list[Any], read: list[Any]) -> Found:
        starts: list[int] = []
        for item, change in self.changes(list(chain.from_iterable(given)), list(chain.from_iterable(read))):
            starts = starts or [0, *accumulate(map(len, given))]
            at = bisect_right(starts, item) - 1
            yield at, change._replace(path=f"[{item - starts[at]}]{change.path}")

    def of_mappings(self, given: list[Any], read: list[Any]) -> Found:
        keys, places = list(chain.from_iterable(given)), list[int]()
        own = list(chain.from_iterable(map(methodcaller("values"), given)))
        other = list(map(getitem, _for_each_item(read, given), keys, strict=True))
        for item, change in self.changes(own, other):
            places = places or list(_for_each_item(count(), given))
            yield places[item], change._replace(path=f"[{keys[item]!r:.40}]{change.path}")


def _are_equal(given: Any, read: Any) -> bool:
    try:
        return bool(given == read)
    # An array, a missing field, a signalling NaN, or private attributes that form a cycle.
    except ValueError, TypeError, AttributeError, ArithmeticError, RecursionError:
        return False


def _fits(kind: Any, given: list[Any], read: list[Any]) -> list[bool]:
    """For each value of one class, whether it was read as the same but for its parts; [True] if all were."""
    is_record, types = field_names(kind) is not None, set(map(type, read))
    if is_record:
        return [True] if types == {kind} else [class_of(each) is class_of(given[0]) for each in read]
    if not issubclass(kind, (Mapping, *SEQUENCES)):
        return [True] if _are_equal(given, read) else list(map(is_equal, given, read, strict=True))
    bases, outline = (Mapping, methodcaller("keys")) if issubclass(kind, Mapping) else (SEQUENCES, len)
    if all(issubclass(each, bases) for each in types):
        return list(map(eq, map(outline, given), map(outline, read), strict=True))
    return [isinstance(b, bases) and outline(a) == outline(b) for a, b in zip(given, read, strict=True)]


def _for_each_item(labels: Iterable[Any], collections: list[Any]) -> Iterator[Any]:
    """The label of each collection, once for each of its items."""
    return chain.from_iterable(map(repeat, labels, map(len, collections), strict=False))


def _where(chosen: Iterable[bool], *columns: Any) -> list[Any]:
    chosen = list(chosen)
    return [list(compress(column, chosen)) for column in columns]
