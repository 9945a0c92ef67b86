"""Results of calls that return more than bytes."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

Row = tuple[bytes, bytes]
"""(key, value); the value is b"" in scans of keys only."""


@dataclass(frozen=True, slots=True)
class SwapResult:
    """Result of compare_and_swap; true if it swapped."""

    swapped: bool
    previous: bytes | None
    """The value before the call, None if there was none; set whether or not it swapped."""

    def __bool__(self) -> bool:
        return self.swapped


@dataclass(frozen=True, slots=True)
class RangeChecksum:
    """CRC-64/XZ over key and value of each row, XORed. The same rows give the same sum, however regions are split."""

    checksum: int
    rows: int
    size_bytes: int
    """Total size of keys and values."""


@dataclass(frozen=True, slots=True)
class RangeSize:
    """Result of estimate_size."""

    rows: int
    size_bytes: int
    """Total size of keys and values, without compression."""


class _Required:
    def __repr__(self) -> str:
        return "..."


REQUIRED: Any = _Required()
"""In place of the default of ``pop``: there is none."""


def or_default(key: object, default: Any) -> Any:
    """What ``pop`` returns for a key without a value. Errors: KeyError."""
    if default is REQUIRED:
        raise KeyError(key)
    return default
