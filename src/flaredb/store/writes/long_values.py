"""Keeps raw writes that meet long values within the limits for responses (txn/value_budget.py).

A swap or an exchange returns the stored value, and an append writes it again. That happens when the log entry is
applied, which cannot wait. So the leader charges the longest value that such a write can meet before it proposes it.
Without room the write stays in the region's queue. So do its client's later writes, which keeps them in order.
If their connection closes they are dropped, because the client may write newer values over its next one.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress

from flaredb.engine.base import BadBlock
from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    DATA_CFS,
    MODIFY,
    PUT,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    LongWrite,
    Operation,
    Request,
    Write,
)
from flaredb.model.errors import ServerIsBusy
from flaredb.model.modify import ANSWERING_BEFORE, Action
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.reads.slices import ROOM_POLL_MS, STEP_BYTES
from flaredb.store.replicas.peer import Peer
from flaredb.store.replication.proposals import Growth
from flaredb.store.state import StoreState
from flaredb.store.txn.value_budget import UNCHARGED_BYTES
from flaredb.store.writes.queue import WriteQueue
from flaredb.store.writes.write import entry_size_bytes

_NO_ROOM = "a write has waited too long for room to read a long value (server.max-answers-size)"
_COPYING = ANSWERING_BEFORE | {Action.APPEND}


def take_proposable(store: StoreState, peer: Peer) -> WriteQueue:
    """Charge the queued writes that have room, and return a queue of them. The others stay with the replica."""
    queue, budget = peer.writes, store.value_budget
    if not any(map(_copying_operation, queue.requests)):
        return queue
    going, lengths, known_long = WriteQueue(), _Lengths(store, peer), queue.known_long
    stopped: dict[int, int] = {}  # by client: the request that lacks room, or 0 if it only waits for the next step
    for request in queue.take():
        client, command = id(request.client), request.command
        assert isinstance(command, (Write, LongWrite))
        if request.deadline_ms and request.client is not None and request.client.is_closed:
            store.answer(request, ServerIsBusy(_NO_ROOM, BUSY_BACKOFF_MS))
            continue
        if client not in stopped and (operation := _copying_operation(request)) is not None:
            has_room = budget.has_room(request.client)
            must_read = has_room or id(request) not in known_long
            if must_read and lengths.step_bytes >= STEP_BYTES:
                stopped[client] = 0
            elif has_room:
                if size_bytes := lengths.to_charge(operation):
                    budget.charge(request, size_bytes)
            elif not must_read or lengths.to_charge(operation):
                if 0 < request.deadline_ms <= store.now_ms:
                    store.answer(request, ServerIsBusy(_NO_ROOM, BUSY_BACKOFF_MS))
                    continue
                stopped[client] = id(request)
        if client in stopped:
            request.deadline_ms = request.deadline_ms or store.now_ms + store.config.read_timeout_ms
            queue.add(request, entry_size_bytes(command), peer.term)
        else:
            lengths.note_write(command)
            going.add(request, entry_size_bytes(command), peer.term)
    if stopped:
        queue.note_waiting(set(stopped.values()), lacks_room=all(stopped.values()))
        store.delays.postpone(peer.region.id, store.now_ms + ROOM_POLL_MS)
    return going


def _copying_operation(request: Request) -> Operation | None:
    """The request's only operation, if it returns or rewrites the stored value."""
    if type(request.command) is not Write:
        return None
    operation = request.command.operations[0]
    if operation[0] == MODIFY:
        return operation if operation[3] in _COPYING else None
    return operation if operation[0] in (COMPARE_AND_SWAP, SWAP_EXPIRING) else None


class _Lengths:
    """How long a region's values can be once the writes before are applied."""

    def __init__(self, store: StoreState, peer: Peer) -> None:
        self._engine = store.engine
        self.step_bytes = 0
        """Of the long values that this step has looked at."""
        self._growth: dict[tuple[int, bytes], tuple[int, int]] = {}
        self._unlisted_bytes = 0
        """The longest value in entries whose operations are not at hand: an earlier leader's, or a long write."""
        if not peer.node.apply_to_current_term():
            self._unlisted_bytes = store.config.raftstore.raft_entry_max_size_bytes
        for proposals in peer.proposals.by_index.values():
            for proposal in proposals:
                if proposal.growth is None:
                    proposal.growth = [] if proposal.txns else list(_growth_of(proposal.operations))
                self._note(proposal.growth)
                if proposal.requests and isinstance(command := proposal.requests[0].command, LongWrite):
                    self.note_write(command)
                elif not proposal.operations:
                    self._unlisted_bytes = max(self._unlisted_bytes, proposal.size_bytes)

    def note_write(self, command: Write | LongWrite) -> None:
        if isinstance(command, Write):
            self._note(_growth_of(command.operations))
        else:
            self._unlisted_bytes = max(self._unlisted_bytes, max(map(len, command.parts), default=0))

    def _note(self, growth: Iterable[Growth]) -> None:
        for cf, key, put_bytes, appended_bytes in growth:
            longest_bytes, total_bytes = self._growth.get((cf, key), (0, 0))
            self._growth[cf, key] = max(longest_bytes, put_bytes), total_bytes + appended_bytes

    def to_charge(self, operation: Operation) -> int:
        """The longest value that the operation can meet; 0 if that is short."""
        cf, key = operation[1], operation[2]
        size_bytes, appended_bytes = self._growth.get((cf, key), (0, 0))
        with suppress(BadBlock):  # applying meets it again, and reports it
            size_bytes = max(size_bytes, len(self._engine.get(DATA_CFS[cf], key) or b""))
        if size_bytes + appended_bytes > UNCHARGED_BYTES:
            self.step_bytes += size_bytes + appended_bytes
        size_bytes = max(size_bytes, self._unlisted_bytes) + appended_bytes
        return size_bytes if size_bytes > UNCHARGED_BYTES else 0


def _growth_of(operations: list[Operation]) -> Iterator[Growth]:
    for each in operations:
        size_bytes = 0
        if each[0] == PUT or each[0] == PUT_EXPIRING:
            size_bytes = len(each[3])
        elif each[0] == MODIFY and each[3] == Action.APPEND:
            yield each[1], each[2], 0, len(each[4])
        elif each[0] == COMPARE_AND_SWAP or each[0] == SWAP_EXPIRING or each[0] == MODIFY:
            size_bytes = len(each[4] or b"")
        if size_bytes > UNCHARGED_BYTES:
            yield each[1], each[2], size_bytes, 0
