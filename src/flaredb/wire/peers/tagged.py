"""Encoding of new kinds of extra message: a tag of two bytes, then the fields as a MessagePack array.

A receiver skips a tag that it does not know, and fields behind the last one that it knows.
See docs/design/leaders.md#peer-protocol.
"""

import msgspec

from flaredb.wire.peers.frames import FrameError
from flaredb.wire.peers.messages import ExtraMessage, ReadIndexRequest, ReadIndexResponse

TAGS: dict[type[ExtraMessage], int] = {ReadIndexRequest: 1, ReadIndexResponse: 2}
"""The tag of each message that untagged.py does not have. A released tag never gets another meaning."""

_TAG_BYTES = 2


def encode_tagged(message: ExtraMessage) -> bytes:
    """The body of a TAGGED frame."""
    return TAGS[type(message)].to_bytes(_TAG_BYTES) + msgspec.msgpack.encode(message)


def decode_tagged(body: bytes | memoryview) -> ExtraMessage | None:
    """The message in a TAGGED frame; None if its tag is unknown. Errors: FrameError."""
    if len(body) <= _TAG_BYTES:
        raise FrameError(f"a tagged message of only {len(body)} bytes")
    tag = int.from_bytes(body[:_TAG_BYTES])
    kind = next((kind for kind, known in TAGS.items() if known == tag), None)
    try:
        return None if kind is None else msgspec.msgpack.decode(body[_TAG_BYTES:], type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise FrameError(f"a message with the tag {tag} cannot be read: {error}") from error
