"""Orders from PD to the leaders of regions, one step at a time.

A store carries out an order only if the peer that the order names leads the region at exactly the epoch that it names.
Otherwise it drops the order without an answer. PD sees the effect of an order in the region's heartbeats, and repeats
an order that had none.
"""

from enum import IntEnum, StrEnum

from flaredb.model.ids import RegionId
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.support.lazy_dataclasses import dataclass


class ChangeKind(IntEnum):
    """Kind of a membership change; values as in eraftpb.ConfChangeType."""

    ADD_NODE = 0
    """Make the peer a voter; an existing learner is promoted."""

    REMOVE_NODE = 1
    ADD_LEARNER_NODE = 2
    """Make the peer a learner; an existing voter is demoted."""


class OrderStatus(StrEnum):
    """The outcome of a user's order to PD. The values are stored, and shown by PD's HTTP API."""

    RUNNING = "RUNNING"
    SUCCESS = "SUCCESS"
    UNNEEDED = "UNNEEDED"
    """The region was well scattered already."""
    TIMEOUT = "TIMEOUT"
    CANCEL = "CANCEL"
    REPLACE = "REPLACE"
    CHANGED = "CHANGED"
    """Its operators have succeeded, but some keys lack the result, as after a split."""
    LOST = "LOST"
    """It was dropped before any of its operators ended, as in a restart."""


class SplitPolicy(IntEnum):
    """How a store finds the keys of an ordered split; values as in pdpb.CheckPolicy."""

    SCAN = 0
    """Read all rows and split where half of the bytes are to the left."""

    APPROXIMATE = 1
    """As SCAN, but from samples if they are good enough."""

    USEKEY = 2
    """Split at the keys in the order."""


@dataclass(frozen=True, slots=True)
class PeerChange:
    """The change of one member."""

    kind: ChangeKind
    peer: Peer


@dataclass(frozen=True, slots=True)
class ChangePeers:
    """A membership change. Several changes enter a joint configuration, an empty tuple leaves it."""

    changes: tuple[PeerChange, ...]


@dataclass(frozen=True, slots=True)
class TransferLeader:
    """Transfer leadership to the most up-to-date of these peers."""

    peers: tuple[Peer, ...]


@dataclass(frozen=True, slots=True)
class SplitOrder:
    """Split the region; ``keys`` is set only with USEKEY."""

    policy: SplitPolicy
    keys: tuple[bytes, ...] = ()


@dataclass(frozen=True, slots=True)
class MergeInto:
    """Merge the region into ``target``, a neighbour with replicas on the same stores."""

    target: Region


@dataclass(frozen=True, slots=True)
class RegionOrder:
    """An order to the leader ``target`` of a region, valid at exactly ``epoch``."""

    region_id: RegionId
    epoch: RegionEpoch
    target: Peer
    step: ChangePeers | TransferLeader | SplitOrder | MergeInto
