"""Keeps the stored fields that a class does not know, such as those that a newer release of the program has added.

``old`` is a stored value as dicts and lists, ``seen`` is what is left of it after the class has read and written it,
and ``new`` is the value to write.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

from flaredb.errors import CodecError
from flaredb.values.comparing import differences

Read = Callable[[Any], Any]
"""Makes an object of the class from dicts and lists."""

_EXACT_JSON = msgspec.json.Decoder(float_hook=msgspec.Raw)
_FORMATS = (_EXACT_JSON.decode, msgspec.json.encode), (msgspec.msgpack.decode, msgspec.msgpack.encode)


class _Fields(list[Any]):
    """A struct that is stored as an array, and ends with fields that the class does not know."""


def keeping_unknown(old: Any, seen: Any, new: Any, read: Read, kind: str) -> Any:
    """``new`` with the fields of ``old`` that the class does not know. Errors: CodecError if that is ambiguous.

    A validator may read a field that the class lacks, such as an earlier name. That one is not kept.
    """
    if (longer := _marked(old, seen, [[[None]]])) != old:
        with suppress(CodecError):  # unlike a list from which the class drops items, a struct ignores any further one
            old = old if differ(old, longer, read, kind) else _marked(old, seen)
    merged = _merged(old, seen, new, "", kind)
    if merged == new or not differ(new, merged, read, kind):
        return merged
    if isinstance(new, list):
        raise CodecError("stored fields of the items would undo this write: replace the value by a put")
    kept = {name: value for name, value in merged.items() if not differ(new, new | {name: value}, read, kind)}
    if names := [str(name) for name in new if name not in kept]:
        raise CodecError(f"stored fields in {', '.join(names)} would undo this write: remove them by a rewrite")
    return kept


def encoded_with_unknown(old: bytes, seen: bytes, new: bytes, decode: Callable[[bytes], Any], kind: str) -> bytes:
    """Like keeping_unknown, for values in JSON or MessagePack. In any other format, the result is ``new``."""
    for parse, dump in _FORMATS:
        try:
            stored, known, wanted = map(parse, (old, seen, new))
        except msgspec.DecodeError, ValueError:
            continue

        def read(plain: Any, dump: Callable[[Any], bytes] = dump) -> Any:
            return decode(dump(plain))

        kept = keeping_unknown(stored, known, wanted, read, kind)
        return new if kept is wanted else dump(kept)
    return new


def differ(plain: Any, longer: Any, read: Read, kind: str) -> bool:
    """True if more fields make another object of a value. Errors: CodecError if they make it invalid."""
    try:
        record, again = read(plain), read(plain)
    except Exception:
        return False
    try:
        other = read(longer)
    except Exception as error:
        raise CodecError(f"the row must keep fields that {kind} refuses, so nothing was written: {error}") from error
    unstable = {each.path for each in differences(record, again)}  # such as a default from a factory
    return any(each.path not in unstable for each in differences(record, other))


def has_more(old: Any, seen: Any) -> bool:
    """True if ``old`` has a field, at any depth, that ``seen`` lacks."""
    if old == seen:  # this needs no Python frames, however deep a stored value is
        return False
    if isinstance(old, dict) and isinstance(seen, dict):
        return any(name not in seen or has_more(value, seen[name]) for name, value in old.items())
    return isinstance(old, _Fields) or (
        isinstance(old, list)
        and isinstance(seen, list)
        and len(old) == len(seen)
        and any(map(has_more, old, seen, strict=False))
    )


def _marked(old: Any, seen: Any, *more: Any) -> Any:
    """``old``, where each list that is longer than in ``seen`` is a _Fields that ends with ``more``."""
    if type(old) is not type(seen) or old == seen:
        return old
    if isinstance(old, dict):
        return {name: _marked(value, seen.get(name), *more) for name, value in old.items()}
    if not isinstance(old, list):
        return old
    items = [_marked(*pair, *more) for pair in zip(old, seen, strict=False)]
    return _Fields([*items, *old[len(seen) :], *more]) if len(old) > len(seen) else items


def _merged(old: Any, seen: Any, new: Any, path: str, kind: str) -> Any:
    if isinstance(old, _Fields) and isinstance(new, list) and len(new) == len(seen):
        return [_merged(*each, path, kind) for each in zip(old, seen, new, strict=False)] + old[len(seen) :]
    if not has_more(old, seen) or type(new) is not type(old):
        return new
    if isinstance(old, list):
        if new[: len(seen)] != seen:
            raise CodecError(
                f"the items of {path[1:] or 'the value'} have fields that {kind} does not know, and this change "
                "could lose them: nothing was written; use the newer class"
            )
        return old + new[len(seen) :]
    left = [name for name, value in seen.items() if new.get(name) is None and has_more(old.get(name), value)]
    known = {}
    for name, value in new.items():  # an object may have moved from another name
        source = next((each for each in left if seen.get(name) is None and seen[each] == value), name)
        known[name] = _merged(old.get(source), seen.get(source), value, f"{path}.{name}", kind)
    return known | {name: value for name, value in old.items() if name not in seen and name not in new}
