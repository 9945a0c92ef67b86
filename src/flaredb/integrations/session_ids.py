"""Keeps the ids of sessions out of errors. They are parts of keys, and whoever reads one in a log can sign in."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

from flaredb.model.errors import FlareDBError

_LONG_WORD = re.compile(r"[\w\\-]{22,}", re.ASCII)
"""An error may name the key of another session than the caller's, or an encoded one. So an id is known by its form."""

_NAME = re.compile(r"(?:(?:[a-z]{1,14}|\d{1,4})(?:[-_]|$))+")
"""That of a host or a setting."""


@contextmanager
def without_ids() -> Iterator[None]:
    """Put "?" for anything that may be an id, in the errors of FlareDB that the body raises and in their causes."""
    try:
        yield
    except FlareDBError as error:
        _hide(error, set())
        raise


def _hide(error: BaseException | None, seen: set[int]) -> None:
    if error is None or id(error) in seen:
        return
    seen.add(id(error))
    if isinstance(error, FlareDBError):
        error.args = tuple(map(_hidden, error.args))
        vars(error).update({name: _hidden(value) for name, value in vars(error).items()})
    _hide(error.__cause__, seen)
    _hide(error.__context__, seen)


def _hidden(value: object) -> object:
    if isinstance(value, bytes):
        return _masked(value.decode("latin-1")).encode("latin-1")
    return _masked(value) if type(value) is str else value


def _masked(text: str) -> str:
    return _LONG_WORD.sub(lambda word: word[0] if _NAME.fullmatch(word[0]) else "?", text)
