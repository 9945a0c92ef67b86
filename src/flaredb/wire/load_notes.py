"""Notes about load, which FlareDB's clients and stores put in front of a BatchCommands frame (ADR 109).

A note begins with the byte 1, as no protobuf message does. A store sends notes only if the stream's metadata asks for
them, and a client only after it has received one. All numbers are big-endian.

    from the store    its delay in milliseconds (2 bytes): with its first frame, and whenever that has changed
    from the client   the number of calls that it has refused since its last note (4 bytes); the number of requests in
                      the frame that begin new work (2 bytes); for each, its id (8) and the milliseconds it may wait (2)

A client withdraws a request that may still be waiting by a note with its id and the time 0. The frame behind a note can
be empty.
"""

from __future__ import annotations

from struct import Struct

from flaredb.model.features import Feature

ACCEPTS_LOAD_NOTES = (Feature.LOAD_NOTES.mark, "1")
NOTE_MARK = b"\1"
MS_MAX = 0xFFFF

_STORE_NOTE = Struct(">cH")
_CLIENT_HEAD = Struct(">cIH")
_NEW_WORK = Struct(">QH")


def store_note(delay_ms: int) -> bytes:
    """Encode a store's note."""
    return _STORE_NOTE.pack(NOTE_MARK, min(delay_ms, MS_MAX))


def split_store_note(data: bytes) -> tuple[int, bytes]:
    """The store's delay, and the frame behind its note."""
    return int.from_bytes(data[1 : _STORE_NOTE.size]), data[_STORE_NOTE.size :]


def client_note(refused: int, waits_ms: dict[int, int]) -> bytes:
    """Encode a client's note. ``waits_ms``: by request id."""
    head = _CLIENT_HEAD.pack(NOTE_MARK, min(refused, 0xFFFFFFFF), len(waits_ms))
    return head + b"".join([_NEW_WORK.pack(number, min(ms, MS_MAX)) for number, ms in waits_ms.items()])


def split_client_note(data: bytes) -> tuple[int, dict[int, int], bytes]:
    """The arguments of ``client_note``, and the frame behind the note. Errors: struct.error."""
    _, refused, count = _CLIENT_HEAD.unpack_from(data)
    end = _CLIENT_HEAD.size + count * _NEW_WORK.size
    return refused, dict(_NEW_WORK.iter_unpack(data[_CLIENT_HEAD.size : end])), data[end:]
