"""Operators. Each is a plan for one region; the leader's reports show which of its steps are done."""

from dataclasses import field
from enum import Flag, IntEnum, auto

from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import Peer, PeerRole, RegionEpoch
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import OperatorStatus, OperatorView
from flaredb.pd.schedule.steps import (
    AddLearner,
    EnterJoint,
    MergeRegion,
    PromoteLearner,
    RemovePeer,
    SplitRegion,
    Step,
    TransferLeader,
    reading_ms,
)
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.pd_states import MoveRecord, OrderGoal

COPY_TIMEOUTS_MAX = 10


class Kind(Flag):
    """Kinds of operators; one may have several. It counts for the limit of the first kind, in the order below."""

    ADMIN = auto()
    SPLIT = auto()
    MERGE = auto()
    REPLICA = auto()
    REGION = auto()
    LEADER = auto()

    def words(self) -> str:
        """The names, comma-separated, as tools show them."""
        return ",".join(str(kind.name).lower() for kind in Kind if kind in self)

    def counts_as(self) -> Kind:
        """The kind whose limit the operator counts for."""
        return next(kind for kind in Kind if kind in self)


class Priority(IntEnum):
    """An operator replaces a running one of lower priority."""

    BALANCE = 1
    REPAIR = 2
    ADMIN = 3


@dataclass(slots=True)
class Influence:
    """What the remaining steps of operators will add to a store; negative for what they take away."""

    peers: int = 0
    peer_mib: int = 0
    leaders: int = 0
    leader_mib: int = 0


@dataclass(slots=True)
class Operator:
    """One plan and its progress. Invariants: steps[:current] are finished; ended_at_ms is 0 exactly while it runs."""

    region_id: RegionId
    desc: str
    brief: str
    kind: Kind
    priority: Priority
    epoch: RegionEpoch
    """The region's epoch when the plan was made."""

    size_mib: int
    steps: tuple[Step, ...]
    current: int = 0
    status: OperatorStatus = OperatorStatus.RUNNING
    reason: str = ""
    step_since_ms: int = 0
    """Core time at which the current step began."""

    copying_at_ms: int | None = None
    """Core time at which the stores last said that they copy a region for the current step."""

    progress_ms: int = 0
    """Core time at which the current step began, or its store last said that a snapshot advances."""

    created_at_ms: int = 0
    """Unix milliseconds, as are the next two."""

    started_at_ms: int = 0
    ended_at_ms: int = 0
    sent: tuple[int, RegionEpoch, int, tuple[Peer, ...]] | None = None
    """Step, epoch, leader's peer id and lagging replicas at the last order. If they change, the order is sent again."""

    repeats: int = 0
    """How often the last order has been sent again unchanged."""

    resend_at_ms: int = 0
    wake_ms: int = 0
    """Core time at which the controller checks it without a report; 0 if no timer is set."""

    serial: int = field(default=0, compare=False)
    cause: str = ""
    """Why PD has begun it, as a clause; "" for an order."""

    warning: str = ""
    """How a manual order weakens the region (survival.py)."""

    @property
    def change(self) -> str:
        """What it does and why, as tools and the log show it."""
        return "; ".join(filter(None, (self.brief, self.cause, self.warning)))

    @property
    def step(self) -> Step:
        """The current step. Pre: the operator runs."""
        return self.steps[self.current]

    @property
    def merges_into(self) -> RegionId | None:
        """The region that takes this one's range in the end, if the plan is to merge it."""
        last = self.steps[-1]
        return last.target_id if isinstance(last, MergeRegion) else None

    @property
    def is_running(self) -> bool:
        """True until it has ended."""
        return self.status == OperatorStatus.RUNNING

    def deadline_ms(self) -> int:
        """Core time at which the current step times out.

        The time counts from the last progress. After a snapshot, the log that was written meanwhile may take as long
        again. A copy that waits for others or starts over gets longer too, but not without end.
        """
        timeout_ms = self.step.timeout_ms(self.size_mib)
        deadline_ms = self._expected_ms() + timeout_ms
        if self.copying_at_ms is not None:
            deadline_ms = max(deadline_ms, self.copying_at_ms + reading_ms(self.size_mib))
        return min(deadline_ms, self._expected_ms() + COPY_TIMEOUTS_MAX * timeout_ms)

    def _expected_ms(self) -> int:
        return self.progress_ms + (self.progress_ms - self.step_since_ms)

    def carries_out(self, move: MoveRecord) -> bool:
        """True if the saved move is this operator's."""
        return move.desc == self.desc or move.merge_into == self.merges_into

    def move(self) -> MoveRecord | None:
        """What the plan is to achieve, if it gives the region new voters or is a manual merge."""
        added: dict[int, int] = {}
        for step in self.steps:
            promotes = step.promotes if isinstance(step, EnterJoint) else ()
            for at in (step.at,) if isinstance(step, PromoteLearner) else promotes:
                added[at.store_id] = at.peer_id
        merge_into = (self.merges_into or 0) if Kind.ADMIN in self.kind else 0
        if not added and not merge_into:
            return None
        removed: list[int] = [step.at.peer_id for step in self.steps if isinstance(step, RemovePeer)]
        leaders = [step.at.store_id for step in self.steps if isinstance(step, TransferLeader)]
        kinds = [str(kind.name) for kind in self.kind & ~(Kind.LEADER | Kind.MERGE)]
        desc = self.desc if self.merges_into is None else "move-for-merge"  # its name if it goes on without the merge
        return MoveRecord(desc, kinds, int(self.priority), added, removed, leaders[-1] if leaders else 0, 0, merge_into)

    def goal(self) -> OrderGoal:
        """The result by which a manual order counts as done. A leader counts only if no replica changes."""
        last, move = self.steps[-1], self.move()
        if isinstance(last, MergeRegion):
            return OrderGoal(merge_into=last.target_id)
        if isinstance(last, SplitRegion):
            return OrderGoal(split_keys=last.keys)
        roles: dict[int, PeerRole | None] = dict.fromkeys(move.added if move else (), PeerRole.VOTER)
        for step in self.steps:
            if isinstance(step, AddLearner | RemovePeer):
                roles.setdefault(step.at.store_id, PeerRole.LEARNER if isinstance(step, AddLearner) else None)
        return OrderGoal(roles, last.at.store_id if isinstance(last, TransferLeader) and not roles else 0)

    def stalled_s(self, now_ms: int) -> int:
        """For how long the current step has shown no progress, if that is unusually long; otherwise 0."""
        if not self.is_running:
            return 0
        took_ms = now_ms - self.progress_ms
        is_stalled = 2 * took_ms >= min(reading_ms(self.size_mib), self.step.timeout_ms(self.size_mib))
        return took_ms // 1000 if is_stalled else 0

    def advance(self, record: RegionRecord, now_ms: int) -> bool:
        """Skip the steps that the report shows finished; True if none is left."""
        while self.current < len(self.steps) and self.step.is_finished(record):
            self.current += 1
            self.step_since_ms, self.progress_ms, self.copying_at_ms = now_ms, now_ms, None
        return self.current == len(self.steps)

    def problem(self, record: RegionRecord) -> str:
        """Why the operator must be cancelled after this report; "" if it can go on. Pre: not all steps are done.

        conf_ver may grow only by what the steps explain; otherwise something else is changing the region's members. The
        version may grow, because a split does not change them.
        """
        moved = record.region.epoch.conf_ver - self.epoch.conf_ver
        explained = sum(step.conf_ver_delta for step in self.steps[: self.current]) + self.step.conf_ver_seen(record)
        if moved > explained:
            return f"its members changed unexpectedly: conf_ver moved by {moved}, the steps done explain {explained}"
        return self.step.problem(record)

    def add_influence(self, record: RegionRecord, totals: dict[StoreId, Influence]) -> None:
        """Add what the remaining steps change on each store to ``totals``."""
        for step in self.steps[self.current :]:
            if isinstance(step, AddLearner):
                if step.at.role_in(record) is None:
                    self._add(totals, step.at.store_id, 1, 0)
            elif isinstance(step, RemovePeer):
                self._add(totals, step.at.store_id, -1, 0)
            elif isinstance(step, TransferLeader):
                self._add(totals, step.from_store_id, 0, -1)
                self._add(totals, step.at.store_id, 0, 1)

    def _add(self, totals: dict[StoreId, Influence], store_id: StoreId, peers: int, leaders: int) -> None:
        coming = totals.setdefault(store_id, Influence())
        coming.peers += peers
        coming.peer_mib += peers * self.size_mib
        coming.leaders += leaders
        coming.leader_mib += leaders * self.size_mib

    def view(self, now_ms: int) -> OperatorView:
        """The operator as tools show it."""
        return OperatorView(
            self.region_id,
            self.desc,
            self.change,
            self.kind.words(),
            self.status,
            self.reason,
            self.epoch,
            tuple(str(step) for step in self.steps),
            tuple(step.timeout_ms(self.size_mib) // 1000 for step in self.steps),
            self.current,
            self.size_mib * 1024 * 1024,
            self.created_at_ms,
            self.started_at_ms,
            self.ended_at_ms,
            self.stalled_s(now_ms),
            self.warning,
        )
