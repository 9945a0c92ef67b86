"""Keeps the stored fields that a class does not know, such as those that a newer release of the program has added.

``old`` is a stored value as dicts and lists, ``seen`` is what is left of it after the class has read and written it,
and ``new`` is the value to write.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import msgspec

from flaredb.client.core.errors import CodecError
from flaredb.values.comparing import differences

Read = Callable[[Any], Any]
"""Makes an object of the class from dicts and lists."""

_EXACT_JSON = msgspec.json.Decoder(float_hook=msgspec.Raw)
_FORMATS = (_EXACT_JSON.decode, msgspec.json.encode), (msgspec.msgpack.decode, msgspec.msgpack.encode)


def keeping_unknown(old: Any, seen: Any, new: Any, read: Read, kind: str) -> Any:
    """``new`` with the fields of ``old`` that the class does not know. Errors: CodecError if that is ambiguous.

    A validator may read a field that the class lacks, such as an earlier name. That one is not kept.
    """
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

        if type(stored) is type(known) is type(wanted) is list and len(stored) > len(known) == len(wanted):
            longer = wanted + stored[len(known) :]  # a struct that is stored as an array has its newer fields last
            return new if differ(wanted, longer, read, kind) else dump(longer)
        return dump(keeping_unknown(stored, known, wanted, read, kind)) if has_more(stored, known) else new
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
    return (
        isinstance(old, list)
        and isinstance(seen, list)
        and len(old) == len(seen)
        and any(map(has_more, old, seen, strict=False))
    )


def _merged(old: Any, seen: Any, new: Any, path: str, kind: str) -> Any:
    if not has_more(old, seen) or type(new) is not type(old):
        return new
    if isinstance(old, list):
        if new[: len(seen)] != seen:
            raise CodecError(
                f"the items of {path[1:] or 'the value'} have fields that {kind} does not know, and this change "
                "could lose them: nothing was written; use the newer class"
            )
        return old + new[len(seen) :]
    known = {name: _merged(old.get(name), seen.get(name), value, f"{path}.{name}", kind) for name, value in new.items()}
    return known | {name: value for name, value in old.items() if name not in seen and name not in new}
