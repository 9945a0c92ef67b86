"""Decides and saves the outcome of each manual order whose caller has asked for an id.

An order may take several operators, and its region may split. So its record has a goal, and the key ranges that have
not reached it yet. A range leaves the record with the first report that shows the goal, even if a checker undoes it
afterwards. The order has failed once ranges are left and nothing works on any of them.
"""

from collections import deque
from collections.abc import Callable

from msgspec.structs import replace

from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import OrderStatus
from flaredb.model.region import PeerRole, covers
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import OperatorStatus
from flaredb.pd.cluster.state import PdState
from flaredb.pd.schedule.admin import known_region
from flaredb.pd.schedule.checkers.learner import unfinished_move
from flaredb.pd.schedule.controller import RUNNING_MAX
from flaredb.pd.schedule.operator import Kind, Operator
from flaredb.pd.schedule.view import View, roles
from flaredb.wire.pd_states import OrderGoal, OrderRecord

ENDED_MAX = 1_000
_UNKNOWN = 0
"""Stands for regions that PD does not know yet, as for a moment after a split. Any report may be of one of them."""


class Outcomes:
    """Invariants: the saved rows are those of _orders; _awaiting has each running order under all its ``regions``."""

    def __init__(self, state: PdState, view: View, is_queued: Callable[[RegionId], bool]) -> None:
        """``is_queued`` is true for regions that wait to be scattered. Errors: StateCorrupted."""
        self._state = state
        self._view = view
        self._is_queued = is_queued
        self._orders: dict[int, OrderRecord] = {}
        self._awaiting: dict[int, set[int]] = {}
        self._ended: deque[int] = deque()
        for order in sorted(state.orders(), key=lambda each: each.history_number):
            self._remember(order)

    def add(self, region_id: RegionId, start: Callable[[], Operator | None], wall_ms: int) -> OrderRecord:
        """Record the order that ``start`` begins or queues. The result's reason is its warning. Errors: PdError."""
        if len(self._orders) - len(self._ended) >= RUNNING_MAX:
            raise PdError(PdErrorKind.UNKNOWN, f"{RUNNING_MAX} orders are in progress; wait for some to finish")
        number = self._view.controller.history.last_number
        operator = start()
        region = known_region(self._view, region_id).region
        # Ids follow the clock, so that a PD that was rebuilt without these rows repeats none.
        order_id = max(wall_ms, max(self._orders, default=0) + 1)
        goal, left = operator.goal() if operator else None, ((region.start_key, region.end_key),)
        self._save(OrderRecord(order_id, region.id, number, goal, left, (region.id,)))
        return replace(self._orders[order_id], reason=operator.warning if operator else "")

    def get(self, order_id: int) -> OrderRecord:
        """The order as it is now. Errors: PdError REGION_NOT_FOUND."""
        if order_id not in self._orders:
            raise PdError(PdErrorKind.REGION_NOT_FOUND, f"order {order_id} is not known; PD keeps the last {ENDED_MAX}")
        if self._orders[order_id].status is OrderStatus.RUNNING:
            self._review(self._orders[order_id])
        return self._orders[order_id]

    def on_region(self, region_id: RegionId) -> None:
        """Review the orders of a region that was reported or removed, or whose operator has ended."""
        if self._awaiting:
            for order in self._of(region_id, _UNKNOWN):
                self._review(order)

    def on_scattered(self, region_id: RegionId, operator: Operator | None) -> None:
        """Take the goal of a queued order from its operator; None if the region needs none."""
        for order in self._of(region_id):
            if order.goal is None and operator is None:
                self._end(replace(order, regions=()), OrderStatus.UNNEEDED)
            elif order.goal is None and operator is not None:
                self._save(replace(order, goal=operator.goal()))

    def on_cancelled(self, region_ids: tuple[RegionId, ...], reason: str) -> None:
        """End the orders of these regions, except those that are still queued."""
        for order in self._of(*region_ids):
            if order.goal is not None:
                self._end(order, OrderStatus.CANCEL, reason)

    def _of(self, *region_ids: int) -> list[OrderRecord]:
        ids = {order_id for region_id in region_ids for order_id in self._awaiting.get(region_id, ())}
        return [self._orders[order_id] for order_id in sorted(ids)]

    def _review(self, order: OrderRecord) -> None:
        left: dict[tuple[bytes, bytes], RegionRecord | None] = {}
        for start, end in order.left:
            pieces = self._view.regions.scan(start, end)
            if not covers([(piece.region.start_key, piece.region.end_key) for piece in pieces], start, end):
                left[start, end] = None
                continue
            for piece in pieces:
                if order.goal is None or not self._has_reached(order.goal, piece, len(pieces) > 1):
                    left[piece.region.start_key, piece.region.end_key] = piece
        regions = tuple(piece.region.id if piece else _UNKNOWN for piece in left.values())
        order = replace(order, left=tuple(left), regions=regions)
        if not left:
            self._end(order, OrderStatus.SUCCESS)
        elif any(piece is None or self._goes_on(order, piece) for piece in left.values()):
            self._save(order)
        else:
            self._end(order, *self._failure(order))

    def _has_reached(self, goal: OrderGoal, piece: RegionRecord, is_split: bool) -> bool:
        region = piece.region
        if goal.merge_into:
            return region.id == goal.merge_into
        if goal.split_keys:
            return not any(key != region.start_key and region.contains(key) for key in goal.split_keys)
        if goal.split_keys is not None:
            return is_split
        if not piece.is_reported or piece.leader is None or self._runs_manual(piece):
            return False
        if goal.leader:
            return piece.leader.store_id == goal.leader
        now = roles(piece)
        lagging = (*piece.pending_peers, *(down.peer for down in piece.down_peers))
        return all(now.get(StoreId(store_id)) == role for store_id, role in goal.roles.items()) and not any(
            goal.roles.get(peer.store_id) == PeerRole.LEARNER for peer in lagging
        )

    def _runs_manual(self, piece: RegionRecord) -> bool:
        operator = self._view.controller.running(piece.region.id)
        return operator is not None and Kind.ADMIN in operator.kind

    def _goes_on(self, order: OrderRecord, piece: RegionRecord) -> bool:
        if order.goal is None:
            return self._is_queued(piece.region.id)
        if not piece.is_reported or self._runs_manual(piece):
            return True
        if (move := unfinished_move(self._view, piece)) and move.is_manual:
            return True
        # A learner is filled without an operator, unless its operator has failed.
        filling = [order.goal.roles.get(peer.store_id) for peer in piece.pending_peers if not piece.is_down(peer.id)]
        return PeerRole.LEARNER in filling and self._failure(order)[0] in (OrderStatus.CHANGED, OrderStatus.LOST)

    def _failure(self, order: OrderRecord) -> tuple[OrderStatus, str]:
        status = OrderStatus.LOST
        for ended in self._view.controller.history.manual_after(order.history_number):
            if ended.region_id == order.region_id or ended.region_id in order.regions:
                if ended.status != OperatorStatus.SUCCESS:
                    return OrderStatus[OperatorStatus(ended.status).name], ended.reason
                status = OrderStatus.CHANGED
        return status, ""

    def _end(self, order: OrderRecord, status: OrderStatus, reason: str = "") -> None:
        number = self._view.controller.history.last_number
        self._save(OrderRecord(order.id, order.region_id, number, None, (), order.regions, status, reason))
        if len(self._ended) > ENDED_MAX:
            self._state.delete_order(self._orders.pop(self._ended.popleft()).id)

    def _save(self, order: OrderRecord) -> None:
        earlier = self._orders.get(order.id)
        if order == earlier:
            return
        for region_id in set(earlier.regions if earlier else ()):
            self._awaiting[region_id].remove(order.id)
            if not self._awaiting[region_id]:
                del self._awaiting[region_id]
        self._remember(order)
        self._state.put_order(order)

    def _remember(self, order: OrderRecord) -> None:
        self._orders[order.id] = order
        if order.status is not OrderStatus.RUNNING:
            self._ended.append(order.id)
            return
        for region_id in order.regions:
            self._awaiting.setdefault(region_id, set()).add(order.id)
