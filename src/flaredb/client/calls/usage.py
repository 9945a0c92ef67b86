"""Warns of calls that keep their documented meaning, although their author has probably meant something else."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import wraps
from inspect import iscoroutinefunction
from typing import Any, cast

from flaredb.client.core.errors import UsageWarning
from flaredb.values.errors import warn_caller


def warn(text: str) -> None:
    """Call this before acting, because a filter may raise the warning."""
    warn_caller(text, UsageWarning)


def warns_of_lone_start[F: Callable[..., Any]](delete_range: F) -> F:
    """Decorator for ``delete_range``, which cannot see by itself whether ``start`` was passed by position."""

    @wraps(delete_range)
    def checked(self: object, *bounds: Any, **named: Any) -> Any:
        is_lone = len(bounds) == 1 and "end" not in named and named.get("prefix") is None
        if is_lone and bounds[0] not in (None, b"", "", ()) and not named.get("everything"):  # those are errors
            warn(
                "the first argument of delete_range is the start of a range, not a prefix, so this call also deletes "
                "all later keys: write prefix=, or start= if that is what you mean"
            )
        return delete_range(self, *bounds, **named)

    @wraps(delete_range)
    async def awaited(self: object, *bounds: Any, **named: Any) -> Any:
        return await checked(self, *bounds, **named)

    return cast(F, awaited if iscoroutinefunction(delete_range) else checked)


def checked_pairs(pairs: Iterable[Any]) -> Iterator[Any]:
    """The items of ``pairs``, with a warning for those that only happen to have two parts."""
    for pair in pairs:
        if type(pair) is not tuple and isinstance(pair, (str, dict, set)) and len(pair) == 2:
            warn(
                f"put_many splits this {type(pair).__name__} into a key and a value: pass (key, value) tuples, or one "
                "dict from keys to values"
            )
        yield pair
