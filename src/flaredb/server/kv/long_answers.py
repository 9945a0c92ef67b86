"""Encodes long responses in parts, one per round of the event loop, without copying large values.

The responses of scans and batch gets have their rows in the same field, raw or transactional."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from flaredb.model.limits import KIB
from flaredb.model.pages import has_only_values
from flaredb.txn.answers import PairsAnswer
from flaredb.wire.replies import encode_rows, encode_rows_in_pieces
from flaredb.wire.txn_replies import pack_rows, packed_field

ROWS_AT_ONCE = 200
"""Rows encoded in one round of the event loop: half a millisecond."""

PACKED_ROWS_AT_ONCE = 1_024
"""The same for a packed response, whose rows take less time."""

VALUE_BYTES_UNCOPIED = 16 * KIB
"""Values of at least this size are sent without copying. Smaller ones are cheaper to copy than to send separately."""

_SHORT_BYTES = 256 * KIB


def long_rows(result: Any) -> list[tuple[bytes, bytes]] | None:
    """The rows of a result that must be encoded by ``encode_long``; None for any other result."""
    if type(result) is PairsAnswer and not result.is_packed:
        has_more = result.error is not None or result.rest is not None or result.commit_ts or result.expiries
        if has_more or result.lookup_parts or result.is_remembered or not has_only_values(result.pairs):
            return None
        result = result.pairs
    return result if type(result) is list and is_long(result) else None


def is_long_packed(result: Any) -> bool:
    """True for a result that must be encoded by ``encode_packed``."""
    return type(result) is PairsAnswer and result.is_packed and len(result.pairs) > PACKED_ROWS_AT_ONCE


def encode_packed(answer: PairsAnswer, encode: Callable[[Any], bytes], done: Callable[[list[bytes]], None]) -> None:
    """Like ``encode_long``. ``encode`` gives the call's response to an answer."""
    _pack_on(answer, encode(replace(answer, pairs=[], is_packed=False)), [], done)


def _pack_on(answer: PairsAnswer, others: bytes, parts: list[bytes], done: Callable[[list[bytes]], None]) -> None:
    at = len(parts) * PACKED_ROWS_AT_ONCE
    if at < len(answer.pairs):
        parts.append(pack_rows(answer.pairs[at : at + PACKED_ROWS_AT_ONCE]))
        asyncio.get_running_loop().call_soon(_pack_on, answer, others, parts, done)
    else:
        done([others, *packed_field(answer, parts)])


def is_long(rows: list[tuple[bytes, bytes]]) -> bool:
    """True if these rows are many or large."""
    return len(rows) > ROWS_AT_ONCE or sum([len(row[1]) for row in rows]) > _SHORT_BYTES


def encode_long(rows: list[tuple[bytes, bytes]], done: Callable[[list[bytes]], None]) -> None:
    """Encode a response and pass its pieces to ``done``: at once for few rows, otherwise in a later round."""
    _go_on(rows, 0, [], done)


def _go_on(rows: list[tuple[bytes, bytes]], at: int, pieces: list[bytes], done: Callable[[list[bytes]], None]) -> None:
    part = rows[at : at + ROWS_AT_ONCE]
    if sum([len(row[1]) for row in part]) >= VALUE_BYTES_UNCOPIED * len(part):
        pieces += encode_rows_in_pieces(part)
    else:
        pieces.append(encode_rows(part))
    at += ROWS_AT_ONCE
    if at < len(rows):
        asyncio.get_running_loop().call_soon(_go_on, rows, at, pieces, done)
    else:
        done(pieces)
