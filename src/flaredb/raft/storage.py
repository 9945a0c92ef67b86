"""What the core reads of a log that others keep.

The core never writes a Storage: the application does, with what a Ready hands it.
"""

from dataclasses import dataclass, field
from typing import Protocol

from .types import ConfState, Entry, HardState, Snapshot, entry_size_bytes


@dataclass(slots=True)
class RaftState:
    """What a node starts from."""

    hard_state: HardState = field(default_factory=HardState)
    conf_state: ConfState = field(default_factory=ConfState)


class Storage(Protocol):
    """The log as written so far. Everything a Ready handed out is readable here before `advance_append_async`."""

    def initial_state(self) -> RaftState:
        """The hard state and the configuration as of the applied index; read once, when the node is created."""
        ...

    def entries(self, low: int, high: int, max_size: int | None) -> list[Entry]:
        """Entries low <= index < high, cut after max_size bytes but never to nothing; None is no limit.

        Errors: Compacted when low is below first_index, Unavailable when high is beyond last_index + 1.
        """
        ...

    def term(self, idx: int) -> int:
        """The term of the entry at idx, for first_index - 1 <= idx <= last_index.

        Errors: Compacted below that range, Unavailable above it.
        """
        ...

    def first_index(self) -> int:
        """Index of the first entry that is not covered by compaction or a snapshot."""
        ...

    def last_index(self) -> int:
        """Index of the last entry, first_index - 1 when there is none."""
        ...

    def snapshot(self, request_index: int, to: int) -> Snapshot | None:
        """A snapshot at or after request_index for replica `to`, or None while one is being made."""
        ...


def limit_size(entries: list[Entry], max_size: int | None) -> list[Entry]:
    """The longest prefix of at most max_size bytes, at least one entry; None is no limit."""
    if max_size is None or len(entries) <= 1:
        return entries
    size = 0
    for count, entry in enumerate(entries):
        size += entry_size_bytes(entry)
        if size > max_size and count > 0:
            return entries[:count]
    return entries
