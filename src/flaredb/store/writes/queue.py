"""The raw writes of one region that are checked, and not in its log yet."""

from collections.abc import Container

from flaredb.model.commands import Request


class WriteQueue:
    """They are proposed at the end of the step, or later if they are delayed (batching.py)."""

    __slots__ = ("checked_for", "known_long", "lacks_room", "requests", "size_bytes")

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.size_bytes = 0
        self.checked_for = (0, 0)
        """The term, and the version of the region's epoch, when the first of them was checked."""
        self.known_long: Container[int] = ()
        """The ``id`` of each request that waits for room, so that its value is not read again (long_values.py)."""
        self.lacks_room = False
        """All of them wait for room, or behind one that does."""

    def __len__(self) -> int:
        return len(self.requests)

    def add(self, request: Request, size_bytes: int, term: int) -> None:
        """Queue a write that takes so much of a log entry, and was checked in this term."""
        if not self.requests:
            self.checked_for = term, request.version
        self.requests.append(request)
        self.size_bytes += size_bytes
        self.lacks_room = False

    def note_waiting(self, known_long: Container[int], *, lacks_room: bool) -> None:
        """Record why the writes were not proposed."""
        self.known_long, self.lacks_room = known_long, lacks_room

    def take(self) -> list[Request]:
        """Remove and return all writes."""
        requests, self.requests, self.size_bytes = self.requests, [], 0
        self.known_long = ()
        return requests
