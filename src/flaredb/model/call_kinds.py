"""Tags for the kinds of call, between which a saturated store or lock is shared (ADR 109).

A kind is a call such as a get, or the function of a transaction, together with the rough size of its time limit. All
processes of a program give a kind the same tag. Two kinds rarely share one, and then only share a share.
"""

from __future__ import annotations

from zlib import crc32

UNTAGGED = 0
"""The tag of requests that name no kind, such as those of TiKV's clients and those on raw data."""

MEMORY_MS = 1_000
"""The use that a kind makes of a store or a client is an exponential average over this time."""

HEAVY = 0.9
"""A kind is heavy if it has this part of the heaviest kind's use. A lighter one is not the cause of an overload."""

HURRIED_MS = 2_048
_HURRIED = 0x8000


def tag_of(name: str, limit_ms: int) -> int:
    """The tag of a kind, which has 16 bits. Time limits within a factor of four mostly have the same one."""
    size = max(limit_ms, 64).bit_length() // 2
    number = crc32(f"{name} {size}".encode(errors="replace")) % (_HURRIED - 1) + 1
    return number | _HURRIED if limit_ms < HURRIED_MS else number


def is_hurried(tag: int) -> bool:
    """True if the callers of a kind state a time limit below HURRIED_MS."""
    return tag >= _HURRIED
