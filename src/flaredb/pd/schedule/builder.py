"""Builds the steps that lead from a region's present replicas to the wanted ones.

- New replicas start as learners and must catch up before they vote. So must learners that exist already.
- A leader that is to be removed first transfers its leadership.
- Removals come last, and unreachable replicas are removed first.
- If several voters change, one joint configuration changes them all. If only a new replica could take over the
  leadership, all new ones get their votes at once, and after the transfer all old ones lose theirs. Old and new voters
  together survive every failure that both survive alone.

Every configuration on the way must have a quorum of replicas that are alive and caught up: ``check_quorum`` goes
through the plan and refuses it otherwise.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping

from flaredb.model.ids import PeerId, StoreId
from flaredb.model.region import Peer, PeerRole
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.operator import Kind
from flaredb.pd.schedule.steps import (
    IN_JOINT,
    AddLearner,
    EnterJoint,
    LeaveJoint,
    PeerAt,
    PromoteLearner,
    RemovePeer,
    Step,
    TransferLeader,
)
from flaredb.support.lazy_dataclasses import dataclass

Wanted = Mapping[StoreId, PeerRole]
"""The role of the replica on each store, VOTER or LEARNER."""


class BuildError(Exception):
    """No safe plan exists, or none is needed; the message says why."""


@dataclass(frozen=True, slots=True)
class BuildContext:
    """Facts about stores that the builder needs."""

    is_live: Callable[[StoreId], bool]
    """True if the store's last heartbeat is recent, so that its replicas count for a quorum."""

    leader_refusal: Callable[[StoreId], str]
    """Why the store must not be given leaders; "" if it may."""

    leader_load: Callable[[StoreId], float]
    """How many leaders the store has, by its weight; a store with a lower load is preferred for leaders."""

    take_id: Callable[[], int]
    """Allocates the id of a new replica."""

    joint: bool
    """True if joint configurations may be used."""

    is_remote: Callable[[StoreId], bool] = lambda _store_id: False
    """True if the store is outside the zones that are preferred for leaders."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The steps, their kind and a short description."""

    steps: tuple[Step, ...]
    kind: Kind
    brief: str


def build(record: RegionRecord, wanted: Wanted, context: BuildContext, leader: StoreId | None = None) -> Plan:
    """Plan the steps to the wanted replicas, and to a leader on store ``leader`` if given.

    Errors: BuildError if nothing needs to change, nothing can be done, or the region could lose its quorum.
    """
    draft = _Draft(record, wanted, context, leader)
    steps = draft.steps()
    if not steps:
        raise BuildError("the region already has the requested replicas and leader")
    check_quorum(record, steps, context.is_live)
    return Plan(tuple(steps), _kind(steps), _brief(steps))


class _Draft:
    def __init__(self, record: RegionRecord, wanted: Wanted, context: BuildContext, leader: StoreId | None) -> None:
        self._record = record
        self._context = context
        region = record.region
        if record.leader is None:
            raise BuildError("its leader is not known")
        if any(peer.role in IN_JOINT for peer in region.peers):
            raise BuildError("it is in a joint configuration, which must be left first")
        self._leader = record.leader
        now = {peer.store_id: peer for peer in region.peers}
        self._check_wanted(now, wanted)
        self._stay = [peer for peer in region.peers if peer.role == PeerRole.VOTER and peer.store_id in wanted]
        self._gone = [_at(peer) for peer in region.peers if peer.store_id not in wanted]
        self._demotes = [
            _at(peer) for peer in region.peers if peer.store_id not in wanted and peer.role == PeerRole.VOTER
        ]
        self._next_store = self._pick_leader(wanted, leader)
        self._added = [
            PeerAt(PeerId(context.take_id()), store_id) for store_id in sorted(wanted) if store_id not in now
        ]
        learners = [
            _at(peer)
            for peer in region.peers
            if peer.role == PeerRole.LEARNER and wanted.get(peer.store_id) == PeerRole.VOTER
        ]
        self._lagging = [at for at in learners if not self._counts(at)]
        self._promotes = [at for at in self._added if wanted[at.store_id] == PeerRole.VOTER] + learners

    def steps(self) -> list[Step]:
        steps: list[Step] = [AddLearner(at) for at in (*self._lagging, *self._added)]
        stays = any(peer.store_id == self._leader.store_id for peer in self._stay)
        bridge = None if stays else self._bridge()
        several = len(self._promotes) + len(self._demotes) > 1
        promotes, demotes = tuple(self._promotes), tuple(self._demotes)
        if self._context.joint and several and (stays or bridge):
            leads = self._leader.store_id
            if bridge is not None:
                steps.append(TransferLeader(leads, _at(bridge)))
                leads = bridge.store_id
            steps += self._at_once(promotes, demotes)
            steps += self._transfer_from(leads)
        else:
            steps += self._at_once(promotes, ()) or [PromoteLearner(at) for at in promotes]
            steps += self._transfer_from(self._leader.store_id)
            steps += self._at_once((), demotes)
        dead_first = sorted(self._gone, key=lambda at: (self._counts(at), at.store_id))
        return steps + [RemovePeer(at) for at in dead_first]

    def _at_once(self, promotes: tuple[PeerAt, ...], demotes: tuple[PeerAt, ...]) -> list[Step]:
        """The steps of a joint change; none if that is switched off, or only one voter changes."""
        is_joint = self._context.joint and len(promotes) + len(demotes) > 1
        return [EnterJoint(promotes, demotes), LeaveJoint(promotes, demotes)] if is_joint else []

    def _check_wanted(self, now: Mapping[StoreId, Peer], wanted: Wanted) -> None:
        if PeerRole.VOTER not in wanted.values():
            raise BuildError("no voter would be left")
        for store_id, role in wanted.items():
            peer = now.get(store_id)
            if peer is None and not self._context.is_live(store_id):
                raise BuildError(f"store {store_id}, which should get a replica, sends no heartbeats")
            if peer is not None and peer.role == PeerRole.VOTER and role == PeerRole.LEARNER:
                raise BuildError(f"a voter, here on store {store_id}, is not made a learner; remove it instead")
            if peer is not None and peer.role != role and not self._context.is_live(store_id):
                raise BuildError(f"store {store_id}, whose learner should vote, sends no heartbeats")

    def _pick_leader(self, wanted: Wanted, leader: StoreId | None) -> StoreId:
        """Choose the store that leads after the last step."""
        if leader is not None:
            peer = self._record.region.peer_on(leader)
            if wanted.get(leader) != PeerRole.VOTER:
                raise BuildError(f"store {leader}, which should lead, will hold no voter")
            if peer is not None and peer.role == PeerRole.VOTER and not self._counts(_at(peer)):
                raise BuildError(f"the replica on store {leader}, which should lead, is down or lags")
            return leader
        if any(peer.store_id == self._leader.store_id for peer in self._stay):
            return self._leader.store_id
        context, region = self._context, self._record.region
        able = [store for store, role in wanted.items() if role == PeerRole.VOTER and context.is_live(store)]
        bridge = self._bridge()
        if bridge is not None:
            # A new replica leads only if its store is of a better kind: that takes a second transfer.
            new = [store for store in able if region.peer_on(store) is None]
            return min((bridge.store_id, *new), key=self._drawbacks)
        if not able:
            raise BuildError("no healthy replica could take over from its leader")
        return min(able, key=lambda store: (self._drawbacks(store), context.leader_load(store), store))

    def _drawbacks(self, store_id: StoreId) -> tuple[bool, bool]:
        return bool(self._context.leader_refusal(store_id)), self._context.is_remote(store_id)

    def _bridge(self) -> Peer | None:
        """A voter that stays and can lead until the members have changed; preferably the final leader."""
        able = [peer for peer in self._stay if self._counts(_at(peer)) and peer.id != self._leader.id]
        wanted_store = getattr(self, "_next_store", None)
        context = self._context
        return min(
            able,
            key=lambda peer: (
                peer.store_id != wanted_store,
                self._drawbacks(peer.store_id),
                context.leader_load(peer.store_id),
                peer.store_id,
            ),
            default=None,
        )

    def _transfer_from(self, leads: StoreId) -> list[Step]:
        if leads == self._next_store:
            return []
        for at in (*self._promotes, *(_at(peer) for peer in self._stay)):
            if at.store_id == self._next_store:
                return [TransferLeader(leads, at)]
        raise AssertionError("the next leader is one of the voters to be")

    def _counts(self, at: PeerAt) -> bool:
        return counts_for_quorum(self._record, at, self._context.is_live)


def counts_for_quorum(record: RegionRecord, at: PeerAt, is_live: Callable[[StoreId], bool]) -> bool:
    """True if the replica's store is alive, and its leader reports it neither as down nor as lagging."""
    return is_live(at.store_id) and not record.is_down(at.peer_id) and not record.is_pending(at.peer_id)


def voters_in(wanted: Wanted) -> list[StoreId]:
    """The stores that are to have voters."""
    return [store_id for store_id, role in wanted.items() if role == PeerRole.VOTER]


def configurations(record: RegionRecord, steps: Iterable[Step]) -> Iterator[tuple[Step, set[PeerAt]]]:
    """Each step with the voters after it. A step into a joint configuration comes once for each half."""
    voters = {_at(peer) for peer in record.region.peers if peer.role == PeerRole.VOTER}
    for step in steps:
        if isinstance(step, PromoteLearner):
            voters = voters | {step.at}
        elif isinstance(step, RemovePeer):
            voters = voters - {step.at}
        elif isinstance(step, EnterJoint):
            yield step, voters
            voters = (voters | set(step.promotes)) - set(step.demotes)
        yield step, voters


def check_quorum(
    record: RegionRecord, steps: Iterable[Step], is_live: Callable[[StoreId], bool], *, laggards: bool = False
) -> None:
    """Check every configuration of a plan. With ``laggards``, living replicas that lag count as well.

    Errors: BuildError for the first configuration without a quorum of living voters.
    """
    alive = {
        at
        for at in map(_at, record.region.peers)
        if counts_for_quorum(record, at, is_live)
        or (laggards and is_live(at.store_id) and not record.is_down(at.peer_id))
    }
    for step, voters in configurations(record, steps):
        if isinstance(step, AddLearner):
            alive.add(step.at)  # the step ends only after the learner has caught up
        elif isinstance(step, TransferLeader) and step.at not in alive:
            raise BuildError(f"{step.at}, which should lead, is down or lags")
        living = len(voters & alive)
        if isinstance(step, AddLearner | PromoteLearner | RemovePeer | EnterJoint) and living * 2 <= len(voters):
            raise BuildError(f"the step '{step}' would leave {living} of {len(voters)} voters alive")


def _at(peer: Peer) -> PeerAt:
    return PeerAt(peer.id, peer.store_id)


def _kind(steps: Iterable[Step]) -> Kind:
    kind = Kind(0)
    for step in steps:
        kind |= Kind.LEADER if isinstance(step, TransferLeader) else Kind.REGION
    return kind


def _brief(steps: Iterable[Step]) -> str:
    added = [str(step.at.store_id) for step in steps if isinstance(step, AddLearner)]
    removed = [str(step.at.store_id) for step in steps if isinstance(step, RemovePeer)]
    moves = [step for step in steps if isinstance(step, TransferLeader)]
    if added and removed:
        return f"move peer: store {', '.join(removed)} to {', '.join(added)}"
    if added:
        return f"add peer: store {', '.join(added)}"
    if removed:
        return f"remove peer: store {', '.join(removed)}"
    if moves:
        return f"transfer leader: store {moves[0].from_store_id} to {moves[-1].at.store_id}"
    return "promote learner"
