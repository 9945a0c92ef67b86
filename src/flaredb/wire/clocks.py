"""Encoding of the clock reports between a store and PD, in the field ``clock`` of StoreHeartbeat."""

import msgspec

from flaredb.model.clocks import ClockReport
from flaredb.model.ids import StoreId


def encode_clock(store_id: StoreId, report: ClockReport) -> bytes:
    """The field's bytes."""
    return msgspec.msgpack.encode((store_id, report))


def decode_clock(data: bytes) -> tuple[StoreId, ClockReport]:
    """The reverse. Errors: ValueError."""
    try:
        return msgspec.msgpack.decode(data, type=tuple[StoreId, ClockReport])
    except msgspec.MsgspecError as error:
        raise ValueError(f"the clock report cannot be read: {error}") from error
