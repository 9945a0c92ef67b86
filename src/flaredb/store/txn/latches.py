"""Latches on keys: from a command's decision until its writes are applied, no other command looks at its keys.

A command queues for all its keys at once and runs when it is the first at each of them. So commands on one key run in
the order of their arrival, and none can wait for another in a circle.
"""

from __future__ import annotations

from dataclasses import field
from typing import Any

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.commands import Operation, Request
from flaredb.store.txn.wait_graph import Wait
from flaredb.txn.parts import InParts


@dataclass(slots=True, eq=False)
class Walk:
    """A request that concerns a whole region. It is carried out in parts, each of them an ordinary command."""

    request: Request
    next_start: bytes
    """Where the next part begins, encoded like the region's bounds."""

    is_under_way: bool = False
    """A part is latched, proposed or being applied."""


@dataclass(slots=True, eq=False)
class Pending:
    """A command of a transaction that has not been applied yet."""

    request: Request
    command: Any
    """One of those in flaredb.txn.commands."""

    keys: list[bytes]
    """The users' keys to latch, each once."""

    walk: Walk | None = None
    """The command is a part of this walk. It has no answer of its own."""

    blocked_at: int = 0
    """Number of keys at which other commands are ahead."""

    under_decision: InParts | None = None
    """The state of a command on many keys, once its decision has begun; it takes several steps."""

    operations: list[Operation] = field(default_factory=list)
    """The writes of the command, once it is decided."""

    max_ts: int = 0
    """The largest timestamp of any read when it was decided."""

    reads_wait_from: int = 0
    """Reads of the keys at this timestamp or later wait until the operations are applied; 0: none."""

    awaited_lock: bytes = b""
    """The key whose lock this command waits for; b"" and ``awaited_until_ms`` 0: it does not wait."""

    wait: Wait | None = None
    """The wait as the deadlock detector knows it; None if it cannot be part of a deadlock."""

    awaited_until_ms: int = 0
    """When the command stops waiting for locks."""

    awaited_since_ms: int = 0
    """When its last wait began; 0 once it is decided again."""


class Latches:
    """The queues of one region's keys."""

    __slots__ = ("_queues",)

    def __init__(self) -> None:
        self._queues: dict[bytes, list[Pending]] = {}

    def __len__(self) -> int:
        """Number of keys that are latched."""
        return len(self._queues)

    def acquire(self, pending: Pending) -> bool:
        """Queue for all keys. True if the command has them all; otherwise a ``release`` will return it."""
        queues = self._queues
        blocked_at = 0
        for key in pending.keys:
            queue = queues.get(key)
            if queue is None:
                queues[key] = [pending]
            else:
                queue.append(pending)
                blocked_at += 1
        pending.blocked_at = blocked_at
        return not blocked_at

    def release(self, pending: Pending) -> list[Pending]:
        """Leave the queues, whether the command had its keys or not. Returns the commands that have all theirs now."""
        queues = self._queues
        free = []
        for key in pending.keys:
            queue = queues[key]
            if queue[0] is not pending:
                queue.remove(pending)
            elif len(queue) == 1:
                del queues[key]
            else:
                del queue[0]
                queue[0].blocked_at -= 1
                if not queue[0].blocked_at:
                    free.append(queue[0])
        return free

    def queue(self, key: bytes) -> list[Pending]:
        """The command that has the key, then those that wait for it, in their order."""
        return self._queues.get(key, [])

    def first(self, key: bytes) -> Pending | None:
        """The command that has the key, or will be the next to have it."""
        queue = self._queues.get(key)
        return queue[0] if queue is not None else None
