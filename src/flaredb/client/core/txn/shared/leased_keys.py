"""The keys that are worth a read lease, and what a client knows of their leases. reads/read_leases.py has the rules."""

from msgspec import Struct

KEYS_MAX = 1_024
"""A table that reaches this size is emptied. The keys that are still in use come back with their next read."""


class StableKeys:
    """Keys that rarely change, such as a table's definition. Safe in any thread."""

    def __init__(self) -> None:
        self.last_keys: dict[bytes, bytes] = {}
        """For each, the last of the keys that are read together with it."""

    def note(self, key: bytes, last: bytes) -> None:
        """Say that a key rarely changes, and is read whenever the keys up to ``last`` are.

        If these span regions, frequent reads of the key take leases.
        """
        if len(self.last_keys) >= KEYS_MAX:
            self.last_keys.clear()
        self.last_keys[key] = last


class KnownValue(Struct, frozen=True):
    """What a key holds at all timestamps from the first to the last."""

    value: bytes
    first_ts: int
    last_ts: int
    until_ms: int
    """About when PD will reach the last one, by this machine's clock."""

    def covers(self, ts: int) -> bool:
        """Whether a read at ``ts`` finds the value."""
        return self.first_ts <= ts <= self.last_ts


class ReadLease(Struct):
    """What a client knows of the leases on one key, and how much it needs them."""

    counted_from_ms: int
    uses: int = 0
    """Reads and commits that have needed the key since ``counted_from_ms``."""
    uses_per_s: float = 0
    """0 while it is unknown, or if the key cannot be leased."""
    renews_ms: int = 0
    """When to ask for the next lease."""
    taken_ts: int = 0
    """The ``start_ts`` of the last one that this client has taken."""

    known: KnownValue | None = None
    """What the newest lease promises."""


class ReadLeases:
    """The keys whose leases one event loop follows."""

    def __init__(self) -> None:
        self.by_key: dict[bytes, ReadLease] = {}

    def follow(self, key: bytes, now_ms: int) -> ReadLease:
        """The record of a key, which is made if there is none. Safe in any thread."""
        if (lease := self.by_key.get(key)) is None:
            if len(self.by_key) >= KEYS_MAX:
                self.by_key.clear()
            lease = self.by_key.setdefault(key, ReadLease(now_ms))
        return lease
