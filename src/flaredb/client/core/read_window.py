"""How many bytes a read asks for at a time, so that each of its pages arrives well within a timeout.

See docs/design/clients.md#scans.
"""

from flaredb.model.limits import KIB, MIB

TRANSFER_MS = 1_500
"""How long the data that a call has in flight should take: several long round trips, and a third of a timeout."""

FIRST_BYTES = 128 * KIB
BYTES_MIN = 32 * KIB
BYTES_MAX = 4 * MIB
"""It still arrives in time at 10 Mbit/s, if the window was measured with a nearer store."""


class ReadWindow:
    """What the client's recent pages say that it can receive in TRANSFER_MS."""

    __slots__ = ("size_bytes",)

    def __init__(self) -> None:
        self.size_bytes = FIRST_BYTES

    def note(self, size_bytes: int, took_ms: int) -> None:
        """Learn from a page. The time of a small or quick one is mostly the round trip, and shows no limit."""
        fitting = min(size_bytes * TRANSFER_MS // max(took_ms, 1), BYTES_MAX)
        if size_bytes >= BYTES_MIN // 2 and (fitting > self.size_bytes or took_ms > TRANSFER_MS):
            self.size_bytes = max(fitting, BYTES_MIN)

    def note_failure(self) -> None:
        """A page has not arrived. If the caller tries again, it is smaller."""
        self.size_bytes = min(self.size_bytes, FIRST_BYTES)
