"""How a client tells its own time with each request, so that a leader's lease can cover the request.

The metadata of a stream name the client's machine, and each message ends with a field that has the time. Servers that
do not know them ignore both. See docs/design/leaders.md#leases.
"""

import re
from collections.abc import Iterable
from struct import Struct

from flaredb.wire.replies import varint

_MACHINE_KEY = "flaredb-machine"
_MACHINE = re.compile(r"[1-9][0-9]{0,18}")
_TAG = varint(1000 << 3 | 1)
"""Protobuf's tag of a fixed64 with the number 1000."""
_FIELD = Struct(f"<{len(_TAG)}sQ")


def machine_metadata(machine: int) -> tuple[str, str]:
    """The entry of a stream's metadata."""
    return _MACHINE_KEY, str(machine)


def machine_in(metadata: Iterable[tuple[str, str]]) -> int:
    """The machine that a stream's metadata name; 0 if it is missing or malformed."""
    found = _MACHINE.fullmatch(dict(metadata).get(_MACHINE_KEY, ""))
    return int(found[0]) if found else 0


def stamped(message: bytes, now_ms: int) -> bytes:
    """An encoded message with the time. Pre: the clock was read after the calls of all its requests had begun."""
    return message + _FIELD.pack(_TAG, now_ms)


def sent_ms_of(message: bytes) -> int | None:
    """The time at the end of a message, if it has one. Pre: its stream names a machine."""
    if len(message) < _FIELD.size:
        return None
    tag, sent_ms = _FIELD.unpack_from(message, -_FIELD.size)
    return sent_ms if tag == _TAG else None
