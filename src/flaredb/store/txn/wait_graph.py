"""Finds cycles of transactions that wait for each other, and so would wait for ever."""

from flaredb.wire.peers.messages import Wait

EDGE_MS = 2_000
"""How long a wait is remembered. It normally ends earlier, but the message that says so can be lost."""

EDGES_MAX = 100_000
"""Waits that are remembered at once. Further ones are not checked, and end by their time limit."""


class WaitGraph:
    """The waits of the whole cluster, in the memory of one store."""

    __slots__ = ("_until_ms", "_waits")

    def __init__(self) -> None:
        self._waits: dict[int, dict[int, Wait]] = {}
        """txn -> holder -> its wait."""
        self._until_ms: dict[Wait, int] = {}
        """Oldest first, since all are remembered for the same time."""

    def __len__(self) -> int:
        return len(self._until_ms)

    def add(self, wait: Wait, now_ms: int) -> list[Wait]:
        """Remember a wait that begins, unless it would close a cycle: then return that, ending with ``wait``."""
        self._expire(now_ms)
        cycle = self._path(wait.holder, wait.txn)
        if cycle:
            return [*cycle, wait]
        if len(self._until_ms) < EDGES_MAX:
            self.remove(wait)
            self._waits.setdefault(wait.txn, {})[wait.holder] = wait
            self._until_ms[wait] = now_ms + EDGE_MS
        return []

    def remove(self, wait: Wait) -> None:
        """Forget a wait that has ended."""
        holders = self._waits.get(wait.txn, {})
        known = holders.pop(wait.holder, None)
        if known is not None:
            del self._until_ms[known]
            if not holders:
                del self._waits[wait.txn]

    def _expire(self, now_ms: int) -> None:
        while self._until_ms:
            wait, until_ms = next(iter(self._until_ms.items()))
            if until_ms > now_ms:
                return
            self.remove(wait)

    def _path(self, start: int, goal: int) -> list[Wait]:
        """The waits that lead from one transaction to another; empty if none do."""
        came_by: dict[int, Wait | None] = {start: None}
        pending = [start]
        while pending:
            for holder, wait in self._waits.get(pending.pop(), {}).items():
                if holder in came_by:
                    continue
                came_by[holder] = wait
                if holder == goal:
                    return _follow(came_by, goal)
                pending.append(holder)
        return []


def _follow(came_by: dict[int, Wait | None], goal: int) -> list[Wait]:
    path: list[Wait] = []
    step = came_by[goal]
    while step is not None:
        path.append(step)
        step = came_by[step.txn]
    path.reverse()
    return path
