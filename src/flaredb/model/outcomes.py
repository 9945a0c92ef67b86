"""The ways in which a client's request can fail.

Refusal and Rejected are decoded from responses, ResponseLost and NotSent come from connections.
``client/core/backoff.py`` says what the client does about each.
"""

from enum import StrEnum

from flaredb.model.region import Peer, Region
from flaredb.support.lazy_dataclasses import dataclass


class Cause(StrEnum):
    """Why a request failed. Region errors have their names in errorpb (wire facts 2.2)."""

    NOT_LEADER = "NotLeader"
    REGION_NOT_FOUND = "RegionNotFound"
    KEY_NOT_IN_REGION = "KeyNotInRegion"
    EPOCH_NOT_MATCH = "EpochNotMatch"
    SERVER_IS_BUSY = "ServerIsBusy"
    STALE_COMMAND = "StaleCommand"
    STORE_NOT_MATCH = "StoreNotMatch"
    RAFT_ENTRY_TOO_LARGE = "RaftEntryTooLarge"
    MAX_TIMESTAMP_NOT_SYNCED = "MaxTimestampNotSynced"
    READ_INDEX_NOT_READY = "ReadIndexNotReady"
    PROPOSAL_IN_MERGING_MODE = "ProposalInMergingMode"
    DATA_IS_NOT_READY = "DataIsNotReady"
    REGION_NOT_INITIALIZED = "RegionNotInitialized"
    DISK_FULL = "DiskFull"
    RECOVERY_IN_PROGRESS = "RecoveryInProgress"
    FLASHBACK_IN_PROGRESS = "FlashbackInProgress"
    FLASHBACK_NOT_PREPARED = "FlashbackNotPrepared"
    IS_WITNESS = "IsWitness"
    MISMATCH_PEER_ID = "MismatchPeerId"
    BUCKET_VERSION_NOT_MATCH = "BucketVersionNotMatch"
    UNDETERMINED_RESULT = "UndeterminedResult"
    OTHER_REGION_ERROR = "RegionError"
    """An error with a message only, such as that of a store that is shutting down."""

    STORE_UNREACHABLE = "store unreachable"
    STORE_SLOW = "store slow"
    """The request's deadline passed while it was still queued for sending."""

    ANSWER_LOST = "answer lost"
    PD_UNREACHABLE = "PD unreachable"
    PD_ABSENT = "no PD there"
    """All addresses of PD refuse connections, or their host names are unknown."""

    REGION_UNKNOWN = "region unknown to PD"
    PD_DENIES = "PD denies access"
    OTHER_CLUSTER = "another cluster"
    """PD's addresses lead to another cluster than the one that the client has used."""


@dataclass(slots=True)
class Refusal:
    """A region error: the request had no effect, unless the cause is UNDETERMINED_RESULT.

    A transaction's command that gets STALE_COMMAND may have been applied, too; repeating it tells.
    """

    cause: Cause
    message: str
    leader: Peer | None = None
    """NOT_LEADER: the leader, if the peer that refused knows it."""

    regions: tuple[Region, ...] = ()
    """EPOCH_NOT_MATCH: the current regions on the store that refused."""

    backoff_ms: int = 0
    """SERVER_IS_BUSY: how long to wait, 0 if not said."""

    size_bytes: int = 0
    """RAFT_ENTRY_TOO_LARGE: size of the refused entry."""

    estimated_wait_ms: int = 0
    """SERVER_IS_BUSY: how long another attempt would take, 0 if not said."""


NO_ROOM_FOR_WATCH = "this watch needs a further connection"
"""How the message of a Rejected begins if a limit of connections or open files is reached."""


@dataclass(slots=True)
class Rejected:
    """The server refused the request for good: repeating it cannot succeed."""

    message: str


@dataclass(slots=True)
class ResponseLost:
    """The request was sent, but no answer came. It may have been carried out, or still be."""

    reason: str
    progress: str = ""
    """How far the transfer of the request or the response had got, if one was under way."""
    is_store_behind: bool = False
    """The store responds to other requests, and says that it is behind. So this is no sign of another leader."""


@dataclass(slots=True)
class NotSent:
    """The request was not sent, or only in part, so it had no effect."""

    reason: str
    cause: Cause = Cause.STORE_UNREACHABLE
    progress: str = ""


Failure = Refusal | Rejected | ResponseLost | NotSent
FAILURES = frozenset((Refusal, Rejected, ResponseLost, NotSent))
"""The types of Failure. An outcome of any other type is a command's result."""

OUT_OF_MEMORY = "the client is out of memory"
"""Part of the reason of NotSent and ResponseLost if a MemoryError has ended their connection."""

OVERLOADED = "the store is overloaded"
"""How the reason of a ServerIsBusy begins if new work has waited in vain. Clients go by it, so it is frozen."""

BEHIND_MS = 16
"""A store that reports such a delay is a sign of overload."""

LIMITED = "an operator has limited client "
"""How the reason of a ServerIsBusy begins if a limit is its cause. Released clients go by it, so it is frozen."""

PER_SECOND = " a second"
"""Follows the rates in such a reason, of which that of bytes is the last. It is frozen too."""


def limits_bytes(reason: str) -> bool:
    """True if the limit that such a reason names has a rate of bytes."""
    return f"B{PER_SECOND}" in reason


def reserve_s(left_s: float) -> float:
    """The last part of a call's time, in which no request waits for a limit: it could not be answered in time."""
    return max(0.1, min(left_s / 2, max(0.25, left_s / 10), 2.0))
