"""Runs operators: admits them, sends their orders, cancels them, and remembers those that ended.

Only the leader's reports show that a step is done, never the sending of its order. An order is sent when its step
begins and when the region's epoch or leader changes, and is repeated while reports show no effect. Stores refuse a late
order, because it names an old epoch.

A move outlasts an operator that was replaced, or whose steps no longer fit the region (cluster/moves.py). It ends with
one that succeeds, times out or is cancelled by request, and when its target is lost.
"""

import heapq
from collections import Counter, deque
from collections.abc import Callable, Iterator
from itertools import takewhile
from typing import Any

from msgspec.structs import replace

from flaredb.model.cluster import StoreStats
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.orders import RegionOrder
from flaredb.pd.cluster.messages import Note
from flaredb.pd.cluster.moves import Moves
from flaredb.pd.cluster.operator_history import LEADERS, MANUAL, OTHERS, OperatorHistory
from flaredb.pd.cluster.region_tree import RegionRecord, RegionTree
from flaredb.pd.cluster.schedule_messages import OperatorStatus, SendOrder
from flaredb.pd.cluster.stores import Stores
from flaredb.pd.schedule.builder import BuildError, check_quorum
from flaredb.pd.schedule.operator import Influence, Kind, Operator
from flaredb.pd.schedule.steps import (
    IN_JOINT,
    AddLearner,
    MergeRegion,
    RemovePeer,
    TransferLeader,
    must_wait,
)
from flaredb.pd.schedule.store_limits import Direction, StoreLimits, cost

HISTORY_MAX = 1_000
RUNNING_MAX = 4_096
TRANSFER_PAUSE_MS = 100
"""A leader refuses a transfer to a replica that has just been made or promoted, and reports nothing once that replica
is ready. So PD repeats the order after this pause, which then doubles."""

_EVENTS = {OperatorStatus.SUCCESS: "finish"}
"""PD's name of an event, where it differs from that of the status."""


class OperatorController:
    """The running operators, at most one per region.

    Invariants: _running holds all running operators; _merge_targets names the targets of those that merge; _counts
    counts them by the limit that they use; _timers has an entry with the serial and wake_ms of each of them, and may
    have outdated entries, which are ignored.
    """

    def __init__(
        self,
        regions: RegionTree,
        stores: Stores,
        moves: Moves,
        history: OperatorHistory,
        limits: StoreLimits,
        is_live: Callable[[StoreId], bool],
    ) -> None:
        """``is_live`` is true for stores whose replicas count for a quorum now."""
        self._regions = regions
        self._stores = stores
        self._saved_moves = moves
        self.history = history
        self._is_live = is_live
        self._limits = limits
        self._running: dict[RegionId, Operator] = {}
        self._merge_targets: dict[RegionId, RegionId] = {}
        """Regions into which a running operator merges another one, which is the value."""
        self._ended: deque[Operator] = deque(maxlen=HISTORY_MAX)
        self._counts = dict.fromkeys(Kind, 0)
        self._adding: Counter[tuple[StoreId, Direction]] = Counter()
        """Running operators by the stores that they give a replica, or take one from."""
        self._moving_mib: Counter[tuple[StoreId, Direction]] = Counter()
        """The sizes of those replicas."""
        self._added: dict[StoreId, deque[tuple[int, int]]] = {}
        """(time of the end, MiB) of the last operators that gave each store a replica."""
        self._leading: Counter[StoreId] = Counter()
        self._timers: list[tuple[int, int, RegionId]] = []
        self._serial = 0
        self._now_ms = 0
        self._wall_ms = 0
        self.sends: list[SendOrder] = []
        """Orders that the core has not taken yet."""

        self.notes: list[Note] = []
        """Log lines that the core has not taken yet."""

        self.events: dict[tuple[str, str], int] = {}
        """Operators that were created, or ended in some way, by name and event."""

        self.ended_regions: list[RegionId] = []
        """Regions whose operator ended since ``Scheduling`` last took them."""

    def start_step(self, now_ms: int, wall_ms: int) -> None:
        """Set the time for everything that happens in this step."""
        self._now_ms, self._wall_ms = now_ms, wall_ms

    # ------------------------------------------------------------ facts

    def __len__(self) -> int:
        return len(self._running)

    def __iter__(self) -> Iterator[Operator]:
        """The running operators, by region id."""
        return (self._running[region_id] for region_id in sorted(self._running))

    def running(self, region_id: RegionId) -> Operator | None:
        """The region's operator, if one runs."""
        return self._running.get(region_id)

    def is_merge_target(self, region_id: RegionId) -> bool:
        """True if another region is being merged into this one, whose members should stay meanwhile."""
        return region_id in self._merge_targets

    def last_ended(self, region_id: RegionId) -> Operator | None:
        """The region's operator that ended last under this leader of PD. The saved history cannot tell: it lacks the
        operators that were still running when a leader stopped."""
        return next((operator for operator in reversed(self._ended) if operator.region_id == region_id), None)

    def count(self, kind: Kind) -> int:
        """Number of running operators that count for the limit of that kind."""
        return self._counts[kind]

    def adding_to(self, store_id: StoreId) -> int:
        """Number of running operators that give the store a replica."""
        return self._adding[store_id, Direction.ADD]

    def leading_to(self, store_id: StoreId) -> int:
        """Number of running operators that end with a leader on the store."""
        return self._leading[store_id]

    def adding_mib(self, store_id: StoreId, since_ms: int) -> int:
        """Size of the replicas that running operators give the store, and those that have ended since that time."""
        ended = takewhile(lambda each: each[0] >= since_ms, reversed(self._added.get(store_id, ())))
        return self._moving_mib[store_id, Direction.ADD] + sum(size_mib for _, size_mib in ended)

    def removing_mib(self, store_id: StoreId) -> int:
        """Size of the replicas that running operators take from the store."""
        return self._moving_mib[store_id, Direction.REMOVE]

    def influences(self) -> dict[StoreId, Influence]:
        """What the remaining steps of all running operators will add to each store."""
        totals: dict[StoreId, Influence] = {}
        for operator in self._running.values():
            record = self._regions.by_id(operator.region_id)
            if record is not None:
                operator.add_influence(record, totals)
        return totals

    @property
    def next_due_ms(self) -> int | None:
        """When ``tick`` must be called; None if no operator runs."""
        return self._timers[0][0] if self._timers else None

    # ------------------------------------------------------------ admission

    def refusal(self, operator: Operator, *, obey_limits: bool = True) -> str:
        """Why the operator cannot start; "" if it can."""
        record = self._regions.by_id(operator.region_id)
        if record is None:
            return "the region is gone"
        if record.region.epoch != operator.epoch:
            return "the region changed meanwhile"
        if record.leader is None:
            return "the region's leader is not known"
        other = self._running.get(operator.region_id)
        if other is not None and other.priority >= operator.priority:
            return f"operator {other.desc} is already running for the region"
        source_id = self._merge_targets.get(operator.region_id)
        if source_id is not None and self._running[source_id].priority >= operator.priority:
            return f"region {source_id} is being merged into it"
        if operator.merges_into is not None and (
            operator.merges_into in self._running or operator.merges_into in self._merge_targets
        ):
            return f"an operator is running for region {operator.merges_into}"
        if len(self._running) >= RUNNING_MAX:
            return f"{RUNNING_MAX} operators are already running"
        return self._limit_in_the_way(operator) if obey_limits and not self._resumes(operator) else ""

    def add(self, operator: Operator, *, obey_limits: bool = True) -> str:
        """Start the operator. Returns why it cannot start, or "" if it has."""
        reason = self.refusal(operator, obey_limits=obey_limits)
        if reason:
            return reason
        other = self._running.get(operator.region_id)
        if other is not None:
            self._end(other, OperatorStatus.REPLACE, f"operator {operator.desc} takes its place")
        self._serial += 1
        operator.serial = self._serial
        operator.step_since_ms = operator.progress_ms = self._now_ms
        operator.created_at_ms = operator.started_at_ms = self._wall_ms
        self._running[operator.region_id] = operator
        if operator.merges_into is not None:
            self._merge_targets[operator.merges_into] = operator.region_id
        self._counts[operator.kind.counts_as()] += 1
        self._adding.update(_moves(operator))
        self._moving_mib.update(dict.fromkeys(_moves(operator), operator.size_mib))
        self._leading.update(_last_leader(operator))
        if not self._resumes(operator):
            self._take_tokens(operator)
        if (move := operator.move()) is not None:
            earlier = self._saved_moves.of(operator.region_id)
            if earlier is not None and operator.carries_out(earlier):
                move = replace(move, split_from=earlier.split_from)
            self._saved_moves.save(operator.region_id, move, durably=Kind.ADMIN in operator.kind)
        self._wake_at(operator, self._now_ms)
        self._count(operator, "create")
        self._note(operator, "operator created", "")
        self._poll(operator)
        return ""

    def cancel(self, region_id: RegionId, reason: str) -> Operator | None:
        """Cancel the region's operator and return it; None if none runs."""
        operator = self._running.get(region_id)
        if operator is not None:
            self._end(operator, OperatorStatus.CANCEL, reason)
            self._saved_moves.forget(region_id, durably=True)
        return operator

    def cancel_outdated(self, reason_of: Callable[[Operator], str]) -> None:
        """Cancel the operators for which there is a reason. Their moves go on, if they can."""
        for operator in list(self):
            if reason := reason_of(operator):
                self._end(operator, OperatorStatus.CANCEL, reason)

    def _resumes(self, operator: Operator) -> bool:
        """True if it goes on with a move, for which the store limits were charged already."""
        move = self._saved_moves.of(operator.region_id)
        return move is not None and operator.carries_out(move)

    def _limit_in_the_way(self, operator: Operator) -> str:
        tokens = cost(operator.size_mib)
        for store_id, direction in _moves(operator):
            if not self._limits.allows(store_id, direction, tokens, self._now_ms):
                return f"store {store_id} has used up its store limit ({direction.name.lower()}-peer)"
        return ""

    def _take_tokens(self, operator: Operator) -> None:
        for store_id, direction in _moves(operator):
            self._limits.take(store_id, direction, cost(operator.size_mib), self._now_ms)

    # ------------------------------------------------------------ progress

    def on_report(self, region_id: RegionId) -> None:
        """Advance the region's operator after the region was reported, changed or removed."""
        operator = self._running.get(region_id)
        if operator is not None:
            self._poll(operator)
            self._wake_in_time(operator)
        self._review_move(region_id)

    def _review_move(self, region_id: RegionId) -> None:
        """Forget the region's move if no operator runs and there is nothing to go on with."""
        move = self._saved_moves.of(region_id)
        if move is None:
            return
        self._saved_moves.note_exists(region_id)
        record = self._regions.by_id(region_id)
        if region_id not in self._running and (record is None or not move.is_under_way(record.region)):
            self._saved_moves.forget(region_id)

    def tick(self) -> None:
        """Repeat orders that had no effect, and end steps that take too long."""
        while self._timers and self._timers[0][0] <= self._now_ms:
            at_ms, serial, region_id = heapq.heappop(self._timers)
            operator = self._running.get(region_id)
            if operator is None or operator.serial != serial or operator.wake_ms != at_ms:
                continue
            operator.wake_ms = 0
            self._poll(operator)
            self._wake_in_time(operator)

    def _wake_in_time(self, operator: Operator) -> None:
        """Set the timer to the next time for a repeat or a timeout, if that is earlier than the present timer."""
        if operator.is_running:
            wake_ms = max(self._now_ms + 1, min(operator.resend_at_ms, operator.deadline_ms()))
            if not operator.wake_ms or wake_ms < operator.wake_ms:
                self._wake_at(operator, wake_ms)

    def _wake_at(self, operator: Operator, wake_ms: int) -> None:
        operator.wake_ms = wake_ms
        heapq.heappush(self._timers, (wake_ms, operator.serial, operator.region_id))

    def _poll(self, operator: Operator) -> None:
        record = self._regions.by_id(operator.region_id)
        if record is None:
            if isinstance(operator.step, MergeRegion) and operator.step.has_merged():
                self._end(operator, OperatorStatus.SUCCESS, "")
            else:
                self._end(operator, OperatorStatus.CANCEL, "the region is gone")
            return
        if operator.advance(record, self._now_ms):
            self._end(operator, OperatorStatus.SUCCESS, "")
            return
        if isinstance(operator.step, AddLearner):
            self._note_copying(operator, operator.step.at.store_id, record)
        problem = operator.problem(record) or self._danger(operator, record, laggards=True)
        if problem:
            self._end(operator, OperatorStatus.CANCEL, problem)
        elif self._now_ms >= operator.deadline_ms():
            took_s = (self._now_ms - operator.step_since_ms) // 1000
            self._end(operator, OperatorStatus.TIMEOUT, f"the step '{operator.step}' took {took_s} s")
        elif must_wait(operator.step, record) or self._danger(operator, record, laggards=False):
            operator.resend_at_ms = self._now_ms + operator.step.resend_ms
        else:
            self._send(operator, record)

    def _note_copying(self, operator: Operator, store_id: StoreId, record: RegionRecord) -> None:
        """Note what the stores say of snapshots: this region's, or those that it has to wait for."""
        target = self._live_stats(store_id)
        if target is None:
            return
        source = self._live_stats(record.leader.store_id) if record.leader else None
        if target.advancing_snap_count:
            operator.progress_ms = self._now_ms
        if target.receiving_snap_count or target.applying_snap_count or (source and source.sending_snap_count):
            operator.copying_at_ms = self._now_ms

    def _live_stats(self, store_id: StoreId) -> StoreStats | None:
        store = self._stores.find(store_id)
        return store.stats if store is not None and self._is_live(store_id) else None

    def _danger(self, operator: Operator, record: RegionRecord, *, laggards: bool) -> str:
        """Why the remaining steps would endanger the quorum, or "". Stores may have failed since the plan was made."""
        if any(peer.role in IN_JOINT for peer in record.region.peers):
            return ""  # the only way out of a joint configuration is to finish it
        try:
            check_quorum(record, operator.steps[operator.current :], self._is_live, laggards=laggards)
        except BuildError as error:
            return str(error)
        return ""

    def _send(self, operator: Operator, record: RegionRecord) -> None:
        if record.leader is None or operator.step.conf_ver_seen(record):
            # There is no leader to send to, or the leader has done its part and the new replica is catching up.
            operator.resend_at_ms = self._now_ms + operator.step.resend_ms
            return
        # A new leader refuses steps that need a replica it has no contact with yet; it reports when that changes.
        sent = (operator.current, record.region.epoch, record.leader.id, record.pending_peers)
        if sent == operator.sent and self._now_ms < operator.resend_at_ms:
            return
        operator.sent, operator.repeats = sent, operator.repeats + 1 if sent == operator.sent else 0
        pause_ms = operator.step.resend_ms
        if isinstance(operator.step, TransferLeader):
            pause_ms = min(TRANSFER_PAUSE_MS << operator.repeats, pause_ms)
        operator.resend_at_ms = self._now_ms + pause_ms
        order = RegionOrder(record.region.id, record.region.epoch, record.leader, operator.step.order())
        self.sends.append(SendOrder(record.leader.store_id, order))

    def _end(self, operator: Operator, status: OperatorStatus, reason: str) -> None:
        del self._running[operator.region_id]
        if operator.merges_into is not None:
            del self._merge_targets[operator.merges_into]
        self._counts[operator.kind.counts_as()] -= 1
        self._adding.subtract(_moves(operator))
        self._moving_mib.subtract(dict.fromkeys(_moves(operator), operator.size_mib))
        self._leading.subtract(_last_leader(operator))
        for store_id, direction in _moves(operator):
            if direction is Direction.ADD:
                self._added.setdefault(store_id, deque(maxlen=HISTORY_MAX)).append((self._now_ms, operator.size_mib))
        operator.status, operator.reason = status, reason
        operator.ended_at_ms = max(self._wall_ms, 1)
        self._ended.append(operator)
        group = MANUAL if Kind.ADMIN in operator.kind else LEADERS if operator.kind == Kind.LEADER else OTHERS
        self.history.add(group, operator.view(self._now_ms))
        self.ended_regions.append(operator.region_id)
        is_final = status in (OperatorStatus.SUCCESS, OperatorStatus.TIMEOUT) or isinstance(operator.step, MergeRegion)
        if is_final and self._resumes(operator):
            self._saved_moves.forget(operator.region_id)
        self._review_move(operator.region_id)
        self._count(operator, _EVENTS.get(status, status.name.lower()))
        self._note(operator, f"operator ended: {status.name.lower()}", reason)

    def _count(self, operator: Operator, event: str) -> None:
        name = (operator.desc, event)
        self.events[name] = self.events.get(name, 0) + 1

    def _note(self, operator: Operator, event: str, reason: str) -> None:
        fields: list[tuple[str, Any]] = [
            ("region_id", operator.region_id),
            ("operator", operator.desc),
            ("change", operator.change or str(operator.steps[0])),
        ]
        if reason:
            fields.append(("reason", reason))
        self.notes.append(Note(event, tuple(fields)))


def _last_leader(operator: Operator) -> list[StoreId]:
    return [step.at.store_id for step in operator.steps if isinstance(step, TransferLeader)][-1:]


def _moves(operator: Operator) -> Iterator[tuple[StoreId, Direction]]:
    """The stores that get or lose a replica."""
    for step in operator.steps:
        if isinstance(step, AddLearner):
            yield step.at.store_id, Direction.ADD
        elif isinstance(step, RemovePeer):
            yield step.at.store_id, Direction.REMOVE
