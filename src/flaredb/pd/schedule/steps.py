"""The steps of operators. Only the reports of the region's leader decide whether a step is finished.

Every change of a member adds 1 to the region's conf_ver (wire facts 4.6). As in PD, timeouts grow with the region.
"""

from dataclasses import field
from typing import Protocol

from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.orders import (
    ChangeKind,
    ChangePeers,
    MergeInto,
    PeerChange,
    SplitOrder,
    SplitPolicy,
)
from flaredb.model.orders import TransferLeader as TransferOrder
from flaredb.model.region import Peer, PeerRole, Region
from flaredb.pd.cluster.region_tree import RegionRecord, RegionTree
from flaredb.support.lazy_dataclasses import dataclass

Order = ChangePeers | TransferOrder | SplitOrder | MergeInto

_FAST_MS = 60_000
_FAST_MS_PER_MIB = 600
_FAST_MS_MAX = 240_000
_SLOW_MS = 600_000
_SLOW_MS_PER_MIB = 6_000

RESEND_MS = 5_000
RESEND_QUICK_MS = 2_000
IN_JOINT = (PeerRole.INCOMING_VOTER, PeerRole.DEMOTING_VOTER)


def fast_ms(size_mib: int) -> int:
    """Timeout of a step that reads no data. Nothing else is done for the region meanwhile, so it has a limit."""
    return min(reading_ms(size_mib), _FAST_MS_MAX)


def reading_ms(size_mib: int) -> int:
    """Timeout of a step that reads the region."""
    return max(_FAST_MS, _FAST_MS_PER_MIB * size_mib)


def slow_ms(size_mib: int) -> int:
    """Timeout of a step that copies the region."""
    return max(_SLOW_MS, _SLOW_MS_PER_MIB * size_mib)


class Step(Protocol):
    """One change that a region's leader carries out."""

    @property
    def conf_ver_delta(self) -> int:
        """What the finished step has added to the region's conf_ver."""

    @property
    def resend_ms(self) -> int:
        """Time after which an order without effect is repeated."""

    def is_finished(self, record: RegionRecord, /) -> bool:
        """True if the leader's report shows the step's result."""

    def conf_ver_seen(self, record: RegionRecord, /) -> int:
        """What the unfinished step has added to conf_ver so far."""

    def problem(self, record: RegionRecord, /) -> str:
        """Why the step can never be finished; "" if it still can."""

    def order(self) -> Order:
        """The order for the leader."""

    def timeout_ms(self, size_mib: int) -> int:
        """How long the step may take."""


@dataclass(frozen=True, slots=True)
class PeerAt:
    """A replica and its store."""

    peer_id: PeerId
    store_id: StoreId

    def role_in(self, record: RegionRecord) -> PeerRole | None:
        """Its role now; None if the region has no such replica."""
        peer = record.region.peer_on(self.store_id)
        return peer.role if peer is not None and peer.id == self.peer_id else None

    def __str__(self) -> str:
        return f"peer {self.peer_id} on store {self.store_id}"


@dataclass(frozen=True, slots=True)
class AddLearner:
    """Add a replica as a learner; finished once it has caught up."""

    at: PeerAt
    conf_ver_delta = 1
    resend_ms = RESEND_MS

    def is_finished(self, record: RegionRecord, /) -> bool:
        """The replica exists and neither lags nor is down. The report of a split does not say which replicas lag."""
        return (
            self.at.role_in(record) is not None
            and record.is_reported
            and not record.is_pending(self.at.peer_id)
            and not record.is_down(self.at.peer_id)
        )

    def conf_ver_seen(self, record: RegionRecord, /) -> int:
        """1 as soon as the replica exists, although it still has to catch up."""
        return int(self.at.role_in(record) is not None)

    def problem(self, record: RegionRecord, /) -> str:
        """The store holds another replica of the region."""
        other = record.region.peer_on(self.at.store_id)
        if other is not None and other.id != self.at.peer_id:
            return f"store {self.at.store_id} holds another replica, peer {other.id}"
        return ""

    def order(self) -> Order:
        """One simple change."""
        return _simple(ChangeKind.ADD_LEARNER_NODE, self.at, PeerRole.LEARNER)

    def timeout_ms(self, size_mib: int) -> int:
        """Slow: the region's data is copied."""
        return slow_ms(size_mib)

    def __str__(self) -> str:
        return f"add learner {self.at}"


@dataclass(frozen=True, slots=True)
class PromoteLearner:
    """Make a learner a voter."""

    at: PeerAt
    conf_ver_delta = 1
    resend_ms = RESEND_QUICK_MS

    def is_finished(self, record: RegionRecord, /) -> bool:
        """The replica is a voter."""
        return self.at.role_in(record) == PeerRole.VOTER

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """Nothing before it is finished."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """The learner no longer exists."""
        return "" if self.at.role_in(record) is not None else f"{self.at} no longer exists"

    def order(self) -> Order:
        """One simple change."""
        return _simple(ChangeKind.ADD_NODE, self.at, PeerRole.VOTER)

    def timeout_ms(self, size_mib: int) -> int:
        """Fast."""
        return fast_ms(size_mib)

    def __str__(self) -> str:
        return f"promote learner {self.at}"


@dataclass(frozen=True, slots=True)
class RemovePeer:
    """Remove a replica that is not the leader."""

    at: PeerAt
    conf_ver_delta = 1
    resend_ms = RESEND_MS

    def is_finished(self, record: RegionRecord, /) -> bool:
        """The replica no longer exists."""
        return self.at.role_in(record) is None

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """Nothing before it is finished."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """The replica leads the region."""
        if record.leader is not None and record.leader.id == self.at.peer_id:
            return f"{self.at} leads the region"
        return ""

    def order(self) -> Order:
        """One simple change."""
        return _simple(ChangeKind.REMOVE_NODE, self.at, PeerRole.VOTER)

    def timeout_ms(self, size_mib: int) -> int:
        """Fast."""
        return fast_ms(size_mib)

    def __str__(self) -> str:
        return f"remove {self.at}"


@dataclass(frozen=True, slots=True)
class TransferLeader:
    """Make another voter the leader."""

    from_store_id: StoreId
    at: PeerAt
    conf_ver_delta = 0
    resend_ms = RESEND_QUICK_MS

    def is_finished(self, record: RegionRecord, /) -> bool:
        """The replica leads the region."""
        return record.leader is not None and record.leader.id == self.at.peer_id

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """It changes no members."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """The replica no longer exists, is down, or does not vote."""
        role = self.at.role_in(record)
        if role is None:
            return f"{self.at} no longer exists"
        if record.is_down(self.at.peer_id):
            return f"{self.at} does not respond"
        return f"{self.at} is a learner" if role == PeerRole.LEARNER else ""

    def order(self) -> Order:
        """A transfer to one peer."""
        return TransferOrder((Peer(self.at.peer_id, self.at.store_id),))

    def timeout_ms(self, size_mib: int) -> int:
        """Fast."""
        return fast_ms(size_mib)

    def __str__(self) -> str:
        return f"transfer leader from store {self.from_store_id} to store {self.at.store_id}"


@dataclass(frozen=True, slots=True)
class EnterJoint:
    """Change several voters at once: enter a joint configuration."""

    promotes: tuple[PeerAt, ...]
    demotes: tuple[PeerAt, ...]
    resend_ms = RESEND_QUICK_MS

    @property
    def conf_ver_delta(self) -> int:
        """One per replica."""
        return len(self.promotes) + len(self.demotes)

    def is_finished(self, record: RegionRecord, /) -> bool:
        """All replicas have their joint or their final roles: the leader may have left the joint state by itself."""
        return all(at.role_in(record) in (PeerRole.INCOMING_VOTER, PeerRole.VOTER) for at in self.promotes) and all(
            at.role_in(record) in (PeerRole.DEMOTING_VOTER, PeerRole.LEARNER) for at in self.demotes
        )

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """All or nothing."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """A replica no longer exists or has its new role already, or the leader would be demoted."""
        for at in (*self.promotes, *self.demotes):
            if at.role_in(record) is None:
                return f"{at} no longer exists"
            if at.role_in(record) == (PeerRole.VOTER if at in self.promotes else PeerRole.LEARNER):
                return f"its members changed unexpectedly: {at} has its new role already, but the others have not"
        if record.leader is not None and any(at.peer_id == record.leader.id for at in self.demotes):
            return (
                f"peer {record.leader.id} on store {record.leader.store_id}, which is to be removed, leads the region"
            )
        return ""

    def order(self) -> Order:
        """All changes in one order."""
        promotes = (_change(ChangeKind.ADD_NODE, at, PeerRole.VOTER) for at in self.promotes)
        demotes = (_change(ChangeKind.ADD_LEARNER_NODE, at, PeerRole.LEARNER) for at in self.demotes)
        return ChangePeers((*promotes, *demotes))

    def timeout_ms(self, size_mib: int) -> int:
        """Fast, multiplied by the number of changes plus one."""
        return fast_ms(size_mib) * (self.conf_ver_delta + 1)

    def __str__(self) -> str:
        return "enter joint configuration: " + _changes_in_words(self.promotes, self.demotes)


@dataclass(frozen=True, slots=True)
class LeaveJoint:
    """Leave the joint configuration: only its new voters stay voters."""

    promotes: tuple[PeerAt, ...]
    demotes: tuple[PeerAt, ...]
    resend_ms = RESEND_QUICK_MS

    @property
    def conf_ver_delta(self) -> int:
        """One per replica."""
        return len(self.promotes) + len(self.demotes)

    def is_finished(self, record: RegionRecord, /) -> bool:
        """No replica has a joint role any more."""
        return not any(peer.role in IN_JOINT for peer in record.region.peers)

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """All or nothing."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """The leader would lose its vote."""
        if record.leader is not None:
            leader = record.region.peer(record.leader.id)
            if leader is not None and leader.role == PeerRole.DEMOTING_VOTER:
                return f"peer {leader.id} on store {leader.store_id}, which is being demoted, leads the region"
        return ""

    def order(self) -> Order:
        """An order without changes, which means to leave the joint configuration."""
        return ChangePeers(())

    def timeout_ms(self, size_mib: int) -> int:
        """Fast, multiplied by the number of changes plus one."""
        return fast_ms(size_mib) * (self.conf_ver_delta + 1)

    def __str__(self) -> str:
        return "leave joint configuration: " + _changes_in_words(self.promotes, self.demotes)


@dataclass(frozen=True, slots=True)
class SplitRegion:
    """Split the region; finished once its range has changed."""

    start_key: bytes
    end_key: bytes
    policy: SplitPolicy
    keys: tuple[bytes, ...] = ()
    heard_at_ms: int | None = None
    """Time of the region's last report before the order. Only a later one says whether there are keys to split."""

    conf_ver_delta = 0
    resend_ms = RESEND_MS

    def is_finished(self, record: RegionRecord, /) -> bool:
        """The region's range has changed."""
        return (record.region.start_key, record.region.end_key) != (self.start_key, self.end_key)

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """It changes no members."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """A split in halves needs two keys. Otherwise it can always be tried again."""
        is_news = record.heard_at_ms != self.heard_at_ms
        if self.policy != SplitPolicy.USEKEY and is_news and record.approximate_keys < 2:
            return "there is nothing to split: the region has fewer than two keys"
        return ""

    def order(self) -> Order:
        """The policy and the keys."""
        return SplitOrder(self.policy, self.keys)

    def timeout_ms(self, size_mib: int) -> int:
        """Fast, unless the key has to be found."""
        return fast_ms(size_mib) if self.policy == SplitPolicy.USEKEY else reading_ms(size_mib)

    def __str__(self) -> str:
        """Describe the step without its keys: the text is logged, and keys are users' data."""
        if self.policy != SplitPolicy.USEKEY:
            return f"split region in halves ({self.policy.name.lower()})"
        return f"split region at {len(self.keys)} keys" if len(self.keys) > 1 else "split region at one key"


@dataclass(frozen=True, slots=True)
class MergeRegion:
    """Merge the region into a neighbour; finished once PD knows it no more (``has_merged``)."""

    target_id: RegionId
    regions: RegionTree = field(repr=False, compare=False)
    conf_ver_delta = 0
    resend_ms = RESEND_QUICK_MS

    def is_finished(self, _record: RegionRecord, /) -> bool:
        """Not while there is a region."""
        return False

    def has_merged(self) -> bool:
        """True if the target is still there, now that the region is gone: that one has its range."""
        return self.regions.by_id(self.target_id) is not None

    def conf_ver_seen(self, _record: RegionRecord, /) -> int:
        """It changes no members."""
        return 0

    def problem(self, record: RegionRecord, /) -> str:
        """The neighbour has gone or moved, or is in a joint state, which nothing ends while the merge holds it."""
        target = self.regions.by_id(self.target_id)
        if target is None:
            return f"region {self.target_id} is gone"
        if {peer.store_id for peer in target.region.peers} != {peer.store_id for peer in record.region.peers}:
            return f"region {self.target_id} is not on the same stores any more"
        if any(peer.role in (PeerRole.INCOMING_VOTER, PeerRole.DEMOTING_VOTER) for peer in target.region.peers):
            return f"region {self.target_id} is changing its members"
        return "" if adjoin(target.region, record.region) else f"region {self.target_id} is not adjacent to it any more"

    def order(self) -> Order:
        """The neighbour as it is now. Pre: ``problem`` has found it."""
        target = self.regions.by_id(self.target_id)
        assert target is not None, "the controller asks for problems first"
        return MergeInto(target.region)

    def timeout_ms(self, size_mib: int) -> int:
        """Fast: the rows stay where they are."""
        return fast_ms(size_mib)

    def __str__(self) -> str:
        return f"merge into region {self.target_id}"


def adjoin(left: Region, right: Region) -> bool:
    """True if one of the two begins where the other ends."""
    return bool(left.end_key and left.end_key == right.start_key) or bool(
        right.end_key and right.end_key == left.start_key
    )


def must_wait(step: Step, record: RegionRecord) -> bool:
    """True if the replica that is to vote or lead lags now. For a moment, a new leader reports that of all replicas."""
    match step:
        case PromoteLearner(at) | TransferLeader(_, at):
            return record.is_pending(at.peer_id)
        case EnterJoint(promotes, _):
            return any(record.is_pending(at.peer_id) for at in promotes)
        case _:
            return False


def _change(kind: ChangeKind, at: PeerAt, role: PeerRole) -> PeerChange:
    return PeerChange(kind, Peer(at.peer_id, at.store_id, role))


def _simple(kind: ChangeKind, at: PeerAt, role: PeerRole) -> ChangePeers:
    return ChangePeers((_change(kind, at, role),))


def _changes_in_words(promotes: tuple[PeerAt, ...], demotes: tuple[PeerAt, ...]) -> str:
    words = [f"promote {at}" for at in promotes] + [f"demote {at}" for at in demotes]
    return ", ".join(words)
