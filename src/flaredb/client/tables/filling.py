"""Gives a row the defaults that it lacks, by their paths.

The steps of a path are joined by dots, and lists take none. A step is the name of a field, "*" for any key, a tag
that selects one class of a union, or AGAIN.
"""

from collections.abc import Iterable
from functools import lru_cache
from operator import is_
from typing import Any

from flaredb.client.tables.stored import Defaults, Row

AGAIN = "^"
"""The last step to a class within itself. Its value is the path from the row to the outer object of that class."""

Steps = tuple[str, ...]
_Rules = list[tuple[Steps, Any]]


def tag_step(name: str, value: Any) -> str:
    """Leads on only in the objects that have this value in this field."""
    return f"[{name}={value}]"


def is_tag(step: str) -> bool:
    """True for a ``tag_step``."""
    return step.startswith("[") and "=" in step


def path_of(steps: Iterable[str]) -> str:
    """The stored form of these steps."""
    return ".".join(step.replace(".", "%2E") for step in steps)


@lru_cache(maxsize=4096)
def steps_of(path: str) -> Steps:
    """The reverse of path_of."""
    return tuple(step.replace("%2E", ".") for step in path.split(".")) if path else ()


def with_recursion(some: Defaults, every: Defaults) -> Defaults:
    """``some`` of the defaults, with the paths that lead to them in classes within themselves."""
    found = dict(some)
    for name, paths in every.items() if some else ():
        if again := {path: value for path, value in paths.items() if steps_of(path)[-1:] == (AGAIN,)}:
            found[name] = found.get(name, {}) | again
    return found


def filled(row: Row, defaults: Defaults) -> Row:
    """A row with those defaults that it lacks; the same object if it has them all."""
    if defaults:  # the order puts an object before its fields
        rules = [((name, *steps_of(path)), paths[path]) for name, paths in defaults.items() for path in sorted(paths)]
        row = _applied(row, (), rules)
    return row


def _applied(value: Any, place: Steps, rules: _Rules) -> Any:
    for steps, default in rules:
        if len(steps) > len(place) and steps[: len(place)] == place:
            value = _filled(value, steps[len(place) :], default, rules)
    return value


def _filled(value: Any, steps: Steps, default: Any, rules: _Rules) -> Any:
    if isinstance(value, list):
        items = [_filled(item, steps, default, rules) for item in value]
        return value if all(map(is_, items, value, strict=True)) else items
    if not isinstance(value, dict):
        return value
    step, rest = steps[0], steps[1:]
    if step == AGAIN:
        return _applied(value, steps_of(default), rules)
    if not rest:
        return value if step in value else value | {step: default}
    if is_tag(step):
        name = step[1 : step.index("=")]
        return _filled(value, rest, default, rules) if step == tag_step(name, value.get(name)) else value
    names = value.keys() if step == "*" else value.keys() & {step}
    changed = {name: new for name in names if (new := _filled(value[name], rest, default, rules)) is not value[name]}
    return value | changed if changed else value
