"""Messages of a stream that later ones may overtake. They join its queue one at a time."""

from collections import deque
from collections.abc import Iterable


class Deferred:
    """Groups of messages, each under a key, oldest first."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self.ahead_bytes = 0
        """What the stream has to send before the next message joins its queue."""
        self._groups: dict[int, deque[list[memoryview]]] = {}

    def add(self, key: int, messages: Iterable[list[bytes | memoryview]]) -> int:
        """Add messages, each in pieces. Returns their size on the stream."""
        before = self.size_bytes
        for pieces in messages:
            size = sum(map(len, pieces))
            head = b"\0" + size.to_bytes(4, "big")
            self._groups.setdefault(key, deque()).append([memoryview(piece) for piece in (head, *pieces)])
            self.size_bytes += len(head) + size
        return self.size_bytes - before

    def take(self) -> list[memoryview]:
        """Remove the next message. Pre: there is one."""
        key, group = next(iter(self._groups.items()))
        message = group.popleft()
        if not group:
            del self._groups[key]
        self.size_bytes -= sum(map(len, message))
        return message

    def remove(self, key: int) -> int:
        """Remove what is left of a group. Returns its size."""
        size = sum(len(piece) for message in self._groups.pop(key, ()) for piece in message)
        self.size_bytes -= size
        return size
