"""Rights by prefix: what operators have granted, and what that lets one client do (docs/design/deploy.md#rights)."""

from collections.abc import Iterable

import msgspec

from flaredb.model.errors import Denied

RIGHTS = "rights"
"""The name of the rule set whose data is a Rights record."""


class Grant(msgspec.Struct, array_like=True, frozen=True):
    """What one name may do."""

    prefixes: dict[bytes, bool] = {}
    """The prefixes that it may read, and whether it may also write there."""
    may_collect: bool = False
    """It may collect garbage: list and finish all locks, move the safe point, and change all barriers."""


class Rights(msgspec.Struct, array_like=True, frozen=True):
    """The rights of a cluster. Grants count only while ``is_on``."""

    is_on: bool = False
    grants: dict[str, Grant] = {}
    secret: bytes = b""
    """The key with which stores seal the primaries of locks."""


def narrowest(first: Rights, second: Rights) -> Rights:
    """The rights that allow only what both allow."""
    if not (first.is_on and second.is_on):
        return second if second.is_on else first
    grants = {}
    for name in first.grants.keys() & second.grants.keys():
        one, other = Access(name, first.grants[name]), Access(name, second.grants[name])
        prefixes = {
            prefix: one.writable.has(prefix) and other.writable.has(prefix)
            for prefix in one.readable.all + other.readable.all
            if one.readable.has(prefix) and other.readable.has(prefix)
        }
        grants[name] = Grant(prefixes, one.may_collect and other.may_collect)
    return Rights(True, grants, first.secret)


class Prefixes:
    """The keys that begin with one of some prefixes. An empty end of a range is no bound."""

    __slots__ = ("all", "ranges")

    def __init__(self, prefixes: Iterable[bytes]) -> None:
        self.all = tuple(sorted(prefixes))
        self.ranges: list[tuple[bytes, bytes]] = []
        """The same keys as ascending ranges that do not touch."""
        for start in self.all:
            prefix = start.rstrip(b"\xff")
            end = prefix and prefix[:-1] + bytes([prefix[-1] + 1])
            if not self.ranges or b"" < self.ranges[-1][1] < start:
                self.ranges.append((start, end))
            elif self.ranges[-1][1] == start:
                self.ranges[-1] = self.ranges[-1][0], end

    def has(self, key: bytes) -> bool:
        """True if the key is one of them."""
        return key.startswith(self.all)

    def first_missing(self, keys: Iterable[bytes]) -> bytes | None:
        """The first of ``keys`` that is none of them."""
        prefixes = self.all
        for key in keys:
            if not key.startswith(prefixes):
                return key
        return None

    def covers(self, start: bytes, end: bytes) -> bool:
        """True if all keys of [start, end) are among them."""
        return any(low <= start and (not high or (b"" < end <= high and start < high)) for low, high in self.ranges)

    def parts_of(self, start: bytes, end: bytes) -> list[tuple[bytes, bytes]]:
        """Their ranges within [start, end)."""
        parts = ((max(low, start), min(high, end) if high and end else high or end) for low, high in self.ranges)
        return [(low, high) for low, high in parts if not high or low < high]


class Access:
    """What one client may do."""

    __slots__ = ("may_collect", "name", "readable", "writable")

    def __init__(self, name: str, grant: Grant) -> None:
        self.name = name
        self.readable = Prefixes(grant.prefixes)
        self.writable = Prefixes(prefix for prefix, may_write in grant.prefixes.items() if may_write)
        self.may_collect = grant.may_collect

    def denied(self, what: str, *keys: bytes, is_bound: bool = False) -> Denied:
        """The error for something that it may not do."""
        return Denied(self.name, what, keys, is_bound)
