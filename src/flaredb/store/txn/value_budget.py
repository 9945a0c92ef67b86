"""Keeps the long values that decisions read within the limits for responses.

A small command, such as a compare-and-swap, may read a value of megabytes. That value stays in memory, in the answer or
in the log entry, until the request is answered. Its size is unknown before it is read. So a decision may read while the
step has bytes left, and keep what it has read while any memory is left. Otherwise the command waits
without its latches. Two commands can exceed the limits: the one that reaches them, and the waiter whose turn it is.
"""

from collections.abc import Callable, Mapping

from flaredb.model.commands import Client, Request, TxnWrite
from flaredb.model.errors import AnswerTooLarge
from flaredb.model.ids import RegionId
from flaredb.model.limits import KIB
from flaredb.store.config import StoreConfig
from flaredb.store.reads.slices import ROOM_POLL_MS, STEP_BYTES
from flaredb.store.replicas.peer import Peer
from flaredb.store.txn.latches import Pending, WaitReason
from flaredb.store.txn.region_txns import RegionTxns
from flaredb.txn.rows import is_value_key
from flaredb.txn.view import View

UNCHARGED_BYTES = 4 * KIB
"""A decision that reads no more needs no room in memory. The limits on the number of requests bound such answers."""

RESUMED_MAX = 16
"""How many waiting commands are decided again in one step."""


class NoRoom(Exception):
    """A decision needs a long value, and the budget has no room for one."""


class ValueBudget:
    """The room that the step, each client and the store have left. Requests and clients are known by their ``id``.

    Invariant: ``release`` has removed every request that is answered.
    """

    def __init__(self, config: StoreConfig, clients: Callable[[], Client]) -> None:
        self._config, self._clients = config, clients
        self.charges: dict[int, int] = {}
        """The bytes that each request holds; 0 for one that waits."""
        self.held_bytes = 0
        self._client_bytes: dict[int, int] = {}
        self._step_bytes = 0
        self.waiters: dict[int, dict[int, Pending]] = {}
        """By client and request, in the order of their turns. A resumed command keeps its place until it is charged."""
        self._first: Pending | None = None
        """The waiter that may read, once it has its latches, whatever others have read. So newcomers starve nobody."""
        self.poll_after_ms = 0
        """How long the next step may be put off while commands wait."""

    def start_step(self, awake: Mapping[RegionId, Peer], touched: set[RegionId]) -> None:
        """Reset the step's limit, and resume waiters whose clients have room. They follow the step's new commands."""
        self._step_bytes, self.poll_after_ms = 0, ROOM_POLL_MS
        if self._first is not None and not (self._first.reason is WaitReason.LATCHES and _queue_of(self._first, awake)):
            self._first = None
        if not self.waiters:
            return
        resumed = 0
        for client, queue in list(self.waiters.items()):
            for pending in queue.values():
                if resumed == RESUMED_MAX or not self.has_room(pending.request.client):
                    break
                if (txns := _queue_of(pending, awake)) is None:
                    continue
                if pending.reason is WaitReason.ROOM:
                    txns.resume(pending)
                    touched.add(pending.request.region_id)
                    resumed, self.poll_after_ms = resumed + 1, 0
                if self._first is None and pending.reason is WaitReason.LATCHES:
                    self._first = pending
                    self.waiters[client] = self.waiters.pop(client)

    def has_room(self, client: Client | None) -> bool:
        """True if the store and this client may hold another long value."""
        config = self._config
        if self._clients().unsent_bytes + self.held_bytes >= config.answers_bytes_max:
            return False
        if 2 * self.held_bytes >= config.answers_bytes_max:  # a region without a quorum must leave room for reads
            return False
        if client is None:
            return True
        return client.unsent_bytes + self._client_bytes.get(id(client), 0) < config.client_answers_bytes_max

    def read(self, pending: Pending, rows: View, key: bytes) -> bytes | None:
        """Read a long value for a decision. Errors: NoRoom; AnswerTooLarge, but never for a single value."""
        earlier_bytes, may_wait = pending.read_bytes, pending is not self._first
        if may_wait and not earlier_bytes and self._step_bytes >= STEP_BYTES:
            raise NoRoom
        value = rows.get("txn-history", key)
        size_bytes = len(value or b"")
        self._step_bytes += size_bytes
        pending.read_bytes += size_bytes
        if may_wait and pending.read_bytes > UNCHARGED_BYTES and not self.has_room(pending.request.client):
            raise NoRoom
        if earlier_bytes and pending.read_bytes > (limit := self._read_bytes_max(pending.request)):
            raise AnswerTooLarge(pending.request.region_id, pending.read_bytes, limit)
        return value

    def _read_bytes_max(self, request: Request) -> int:
        """FlareDB's client, which sends signed timestamps, divides a command that is refused. TiKV's clients fail."""
        config = self._config
        if type(request.command) is TxnWrite and request.command.signed_ts:
            return config.answer_bytes_max
        return config.answers_bytes_max

    def add_waiter(self, pending: Pending) -> None:
        """Queue a command whose decision has raised NoRoom."""
        request = pending.request
        if self.charges.get(id(request)):
            self.release(request)  # an earlier decision was lost with the leadership
        self.charges[id(request)] = self.poll_after_ms = 0
        self.waiters.setdefault(id(request.client), {})[id(request)] = pending

    def charge(self, request: Request, size_bytes: int) -> None:
        """Count what a request's decision has read, until ``release``."""
        key, client = id(request), id(request.client)
        if key in self.charges:
            self.release(request)
        self.charges[key] = size_bytes
        self.held_bytes += size_bytes
        self._client_bytes[client] = self._client_bytes.get(client, 0) + size_bytes

    def release(self, request: Request) -> None:
        """Forget a request. The server counts its response from now on."""
        size_bytes = self.charges.pop(id(request), None)
        if size_bytes is None:
            return
        client, self.poll_after_ms = id(request.client), 0
        if size_bytes:
            self.held_bytes -= size_bytes
            self._client_bytes[client] -= size_bytes
            if not self._client_bytes[client]:
                del self._client_bytes[client]
        else:
            del self.waiters[client][id(request)]
            if not self.waiters[client]:
                del self.waiters[client]


def _queue_of(pending: Pending, awake: Mapping[RegionId, Peer]) -> RegionTxns | None:
    """Where a command waits; None if its request has been decided, or was admitted anew."""
    peer = awake.get(pending.request.region_id)
    return peer.txns if peer is not None and peer.txns is not None and pending in peer.txns.waiting else None


class MeteredView:
    """The View for one decision, which reads long values through the budget."""

    __slots__ = ("_budget", "_pending", "_rows", "multi_get", "scan")

    def __init__(self, rows: View, budget: ValueBudget, pending: Pending) -> None:
        self._rows, self._budget, self._pending = rows, budget, pending
        self.multi_get, self.scan = rows.multi_get, rows.scan
        pending.read_bytes = 0

    def get(self, cf: str, key: bytes) -> bytes | None:
        """See View. Errors: NoRoom, AnswerTooLarge."""
        if cf == "txn-history" and is_value_key(key):
            return self._budget.read(self._pending, self._rows, key)
        return self._rows.get(cf, key)
