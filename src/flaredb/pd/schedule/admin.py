"""Operators that people add by hand. An impossible request is refused with the reason."""

from collections.abc import Iterator

from flaredb.model.cluster import StoreState
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.notation import readable_key
from flaredb.model.orders import SplitPolicy
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.live_settings import KEPT_LEARNERS_MAX
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import (
    AddLearnerOp,
    AddPeerOp,
    MergeRegionOp,
    OperatorSpec,
    RemovePeerOp,
    ScatterRegionOp,
    SplitRegionOp,
    TransferLeaderOp,
    TransferPeerOp,
)
from flaredb.pd.schedule.builder import BuildError
from flaredb.pd.schedule.checkers.learner import REMOVE_DESC
from flaredb.pd.schedule.merges import bound_between, merge_operator
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.planning import planned
from flaredb.pd.schedule.scatter import Scatterer
from flaredb.pd.schedule.splitter import KEYS_PER_ORDER_MAX, split_operator
from flaredb.pd.schedule.steps import AddLearner
from flaredb.pd.schedule.view import View, roles
from flaredb.wire.pd_states import MoveRecord


def start(view: View, scatterer: Scatterer, spec: OperatorSpec) -> Operator:
    """Create and start the requested operator. Limits do not apply to requests by people.

    Errors: PdError INVALID_VALUE with the reason; REGION_NOT_FOUND.
    """
    record = known_region(view, spec.region_id)
    try:
        operator = _operator(view, scatterer, record, spec)
    except BuildError as error:
        raise _refused(spec.region_id, str(error)) from error
    if _stays_learner(view, record, spec) and not view.settings.make_room_for_learner(_peer_ids(view)):
        if isinstance(spec, AddLearnerOp):  # a move leaves their number as it is
            raise _refused(spec.region_id, f"{KEPT_LEARNERS_MAX} learners were added manually, which is the maximum")
    if isinstance(spec, RemovePeerOp) and spec.store_id in _being_filled(view, record):
        view.controller.cancel(spec.region_id, "its new replica was removed by request")
    reason = view.controller.add(operator, obey_limits=False)
    if reason:
        raise _refused(spec.region_id, reason)
    waiting = view.settings.moves.of(spec.region_id)
    if waiting is not None and waiting.is_manual and Kind.REGION in operator.kind and operator.move() is None:
        view.settings.moves.forget(spec.region_id, durably=True)  # it could undo this order
    if isinstance(spec, SplitRegionOp):
        view.settings.kept_bounds.keep(view.split_points(spec.keys))
    elif operator.merges_into is not None:
        target = known_region(view, operator.merges_into)
        view.settings.kept_bounds.give_up(bound_between(record, target))
    if _stays_learner(view, record, spec):
        for step in operator.steps:
            if isinstance(step, AddLearner):
                view.settings.keep_learner(step.at.peer_id)
    return operator


def cancel(view: View, region_id: RegionId, reason: str) -> None:
    """End the region's operator and move, also in the pieces of its splits. Removing the learners that are being filled
    becomes the move of each, which stops their transfers."""
    moves = view.settings.moves
    for each in (*moves.pieces_of(region_id), region_id):
        record = view.regions.by_id(each)
        learners = list(_being_filled(view, record).values()) if record else []
        view.controller.cancel(each, reason)
        moves.forget(each, durably=True)
        if learners:
            moves.save(each, MoveRecord(REMOVE_DESC, ["REPLICA"], int(Priority.REPAIR), {}, learners), durably=True)


def _being_filled(view: View, record: RegionRecord) -> dict[StoreId, int]:
    """The learners that the region's operator or move has added and that still lag, by store."""
    operator, move = view.controller.running(record.region.id), view.settings.moves.of(record.region.id)
    added = [each for each in move.added.values() if not view.settings.is_kept_learner(PeerId(each))] if move else []
    if operator is not None and operator.move() is None:
        added += [step.at.peer_id for step in operator.steps if isinstance(step, AddLearner)]
    return {
        peer.store_id: peer.id
        for peer in record.region.peers
        if peer.id in added and peer.role == PeerRole.LEARNER and (record.is_pending(peer.id) or not record.is_reported)
    }


def known_region(view: View, region_id: RegionId) -> RegionRecord:
    """The region with that id. Errors: PdError REGION_NOT_FOUND."""
    record = view.regions.by_id(region_id)
    if record is None:
        raise PdError(PdErrorKind.REGION_NOT_FOUND, f"region {region_id} is not known")
    return record


def _operator(view: View, scatterer: Scatterer, record: RegionRecord, spec: OperatorSpec) -> Operator:
    wanted = roles(record)
    match spec:
        case AddPeerOp(_, store_id):
            _check_new(view, record, store_id, PeerRole.VOTER)
            return _planned(view, record, "admin-add-peer", {**wanted, store_id: PeerRole.VOTER})
        case AddLearnerOp(_, store_id):
            _check_new(view, record, store_id, PeerRole.LEARNER)
            return _planned(view, record, "admin-add-learner", {**wanted, store_id: PeerRole.LEARNER})
        case RemovePeerOp(_, store_id):
            _check_held(record, store_id)
            del wanted[store_id]
            return _planned(view, record, "admin-remove-peer", wanted)
        case TransferPeerOp(_, from_id, to_id):
            _check_held(record, from_id)
            _check_new(view, record, to_id, wanted[from_id])
            wanted[to_id] = wanted.pop(from_id)
            return _planned(view, record, "admin-move-peer", wanted)
        case TransferLeaderOp(_, store_id):
            _check_held(record, store_id)
            return _planned(view, record, "admin-transfer-leader", wanted, store_id)
        case SplitRegionOp(_, policy, keys):
            return _split(view, record, policy, keys)
        case MergeRegionOp(_, target_id):
            return merge_operator(view, record, known_region(view, target_id), Priority.ADMIN, Kind.ADMIN)
        case ScatterRegionOp(_, group):
            operator = scatterer.operator_for(record, group, Priority.ADMIN)
            if operator is None:
                raise BuildError("it is well scattered already")
            return operator


def _planned(
    view: View, record: RegionRecord, desc: str, wanted: dict[StoreId, PeerRole], leader: StoreId | None = None
) -> Operator:
    return planned(view, record, desc, wanted, Priority.ADMIN, Kind.ADMIN, leader)


def _split(view: View, record: RegionRecord, policy: SplitPolicy, keys: tuple[bytes, ...]) -> Operator:
    ordered = tuple(view.split_points(keys))
    if (policy == SplitPolicy.USEKEY) != bool(ordered):
        raise BuildError("the policy usekey needs keys, and no other policy takes them")
    if len(ordered) > KEYS_PER_ORDER_MAX:
        raise BuildError(f"one operator splits at {KEYS_PER_ORDER_MAX} keys at most; SplitRegions takes more")
    for key in ordered:
        if key == record.region.start_key or not record.region.contains(key):
            raise BuildError(f"the key {readable_key(key, bound=True)} does not lie inside it")
    return split_operator(record, policy, ordered)


def _check_new(view: View, record: RegionRecord, store_id: StoreId, role: PeerRole) -> None:
    """Check that the store can get a replica of this role. Its learner, if it has one, can be promoted."""
    store = view.store(store_id)
    if store is None:
        raise BuildError(f"store {store_id} is not known")
    if store.meta.state != StoreState.UP:
        raise BuildError(f"store {store_id} is {store.meta.state.name.capitalize()}")
    peer = record.region.peer_on(store_id)
    if peer is not None and (peer.role, role) != (PeerRole.LEARNER, PeerRole.VOTER):
        raise BuildError(f"store {store_id} holds a replica already")


def _check_held(record: RegionRecord, store_id: StoreId) -> None:
    if record.region.peer_on(store_id) is None:
        raise BuildError(f"store {store_id} holds no replica of it")


def _peer_ids(view: View) -> Iterator[PeerId]:
    """The peers of all regions, and the learners that operators are about to add."""
    for record in view.regions:
        yield from (peer.id for peer in record.region.peers)
    for operator in view.controller:
        yield from (step.at.peer_id for step in operator.steps if isinstance(step, AddLearner))


def _stays_learner(view: View, record: RegionRecord, spec: OperatorSpec) -> bool:
    if isinstance(spec, TransferPeerOp):
        peer = record.region.peer_on(spec.from_store_id)
        return peer is not None and peer.role == PeerRole.LEARNER and view.settings.is_kept_learner(peer.id)
    return isinstance(spec, AddLearnerOp)


def _refused(region_id: RegionId, reason: str) -> PdError:
    return PdError(PdErrorKind.INVALID_VALUE, f"region {region_id}: {reason}")
