"""Refuses arguments that would make a call use other data than its author has meant."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from functools import wraps
from inspect import iscoroutinefunction, markcoroutinefunction
from typing import Any, cast


def refuses_lone_bound[F: Callable[..., Any]](call: F) -> F:
    """Decorator for a method with ``start`` and ``end``, which cannot see by itself what was passed by position."""

    @wraps(call)
    def checked(self: object, *bounds: Any, **named: Any) -> Any:
        if len(bounds) == 1 and "end" not in named and named.get("prefix") is None:
            raise TypeError(
                f"one positional argument of {call.__name__} could be a prefix or the start of a range: write prefix= "
                "for the keys that begin with it, or start= for all keys from it on"
            )
        return call(self, *bounds, **named)

    return cast(F, markcoroutinefunction(checked) if iscoroutinefunction(call) else checked)


def checked_pairs(pairs: Iterable[Any]) -> Iterator[Any]:
    """The items of ``pairs``. Errors: TypeError for one that could only happen to have two parts."""
    for pair in pairs:
        if type(pair) is not tuple and isinstance(pair, str | bytes | Mapping | Set):
            raise TypeError(
                f"put_many cannot split a {type(pair).__name__} into a key and a value: pass (key, value) tuples, or "
                "one dict from keys to values"
            )
        yield pair
