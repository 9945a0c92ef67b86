"""Notes about load, which FlareDB's clients and stores put in front of a BatchCommands frame (ADR 109).

A note begins with its version, 1 or 2, as no protobuf message does. A store sends the newest version that the stream's
metadata asks for, and a client answers in the version that it has received. All numbers are big-endian.

    from the store    its delay in milliseconds (2 bytes); in version 2, the number of kinds of call for which it is
                      full (1), and the tag of each (2). It comes with the first frame, and whenever it has changed
    from the client   the number of calls that it has refused since its last note (4 bytes); the number of requests
                      that it describes (2); for each, its id (8), the milliseconds that it may wait (2), and in
                      version 2 the tag of its kind (2)

A request with a time begins new work, and one with only a tag continues work. A client withdraws a request that may
still be waiting by a note with neither. The frame behind a note can be empty.

A client sends no note in a frame before it has received one, because TiKV would not understand it. So the note for a
stream's first frame is in the metadata instead, in version 2 and in hexadecimal digits.
"""

from __future__ import annotations

from collections.abc import Iterable
from struct import Struct, error, pack, unpack_from

from flaredb.model.features import Feature

ACCEPTS_LOAD_NOTES = (Feature.LOAD_NOTES.mark, "1")
ACCEPTS_CALL_KINDS = (Feature.CALL_KINDS.mark, "1")
NOTE_MARK, KINDS_MARK = NOTE_MARKS = b"\1", b"\2"
MS_MAX = 0xFFFF
FULL_KINDS_MAX = 0xFF

Described = dict[int, tuple[int, int]]
"""By request id: how many milliseconds it may wait, and the tag of its kind (model/call_kinds.py)."""

_STORE_NOTE = Struct(">cH")
_CLIENT_HEAD = Struct(">cIH")
_NEW_WORK = Struct(">QH")
_WORK = Struct(">QHH")


def store_note(delay_ms: int, full_for: frozenset[int] | None = None) -> bytes:
    """Encode a store's note. Without ``full_for``, it has version 1."""
    if full_for is None:
        return _STORE_NOTE.pack(NOTE_MARK, min(delay_ms, MS_MAX))
    tags = sorted(full_for)[:FULL_KINDS_MAX]
    return _STORE_NOTE.pack(KINDS_MARK, min(delay_ms, MS_MAX)) + pack(f">B{len(tags)}H", len(tags), *tags)


def split_store_note(data: bytes) -> tuple[int, frozenset[int] | None, bytes]:
    """The arguments of ``store_note``, and the frame behind the note. Errors: struct.error."""
    (mark, delay_ms), end = _STORE_NOTE.unpack_from(data), _STORE_NOTE.size
    if mark == NOTE_MARK:
        return delay_ms, None, data[end:]
    (count,) = unpack_from("B", data, end)
    return delay_ms, frozenset(unpack_from(f">{count}H", data, end + 1)), data[end + 1 + 2 * count :]


def client_note(refused: int, described: Described, has_kinds: bool) -> bytes:
    """Encode a client's note. Without ``has_kinds``, it has version 1, which leaves out the work that has begun."""
    if has_kinds:
        rows = [_WORK.pack(number, min(ms, MS_MAX), tag) for number, (ms, tag) in described.items()]
    else:
        rows = [_NEW_WORK.pack(number, min(ms, MS_MAX)) for number, (ms, tag) in described.items() if ms or not tag]
    head = _CLIENT_HEAD.pack(KINDS_MARK if has_kinds else NOTE_MARK, min(refused, 0xFFFFFFFF), len(rows))
    return head + b"".join(rows)


def first_note(described: Described) -> tuple[str, str]:
    """The entry of a stream's metadata that describes its first frame."""
    return Feature.FIRST_NOTES.mark, client_note(0, described, True).hex()


def first_note_in(metadata: Iterable[tuple[str, str]]) -> Described | None:
    """What a stream's metadata says of its first frame, if it says anything that makes sense."""
    try:
        return split_client_note(bytes.fromhex(dict(metadata)[Feature.FIRST_NOTES.mark]))[1]
    except (KeyError, ValueError, error):
        return None


def split_client_note(data: bytes) -> tuple[int, Described, bytes]:
    """The refusals, the requests, and the frame behind the note. Version 1 gives the tag 0. Errors: struct.error."""
    mark, refused, count = _CLIENT_HEAD.unpack_from(data)
    row = _WORK if mark == KINDS_MARK else _NEW_WORK
    end = _CLIENT_HEAD.size + count * row.size
    rows = row.iter_unpack(data[_CLIENT_HEAD.size : end])
    if mark == KINDS_MARK:
        return refused, {number: (ms, tag) for number, ms, tag in rows}, data[end:]
    return refused, {number: (ms, 0) for number, ms in rows}, data[end:]
