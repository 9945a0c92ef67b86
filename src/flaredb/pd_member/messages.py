"""Inputs and effects of a PD member, beyond those of the store's core and PD's core, which it passes on."""

from flaredb.pd.cluster.messages import Answer, Called
from flaredb.pd.cluster.messages import Fatal as PdFatal
from flaredb.pd.cluster.messages import Note as PdNote
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.store import messages as store
from flaredb.support.lazy_dataclasses import dataclass
from flaredb.wire.pd_members import MemberRecord


class NotLeading:
    """The result of a call that this member does not answer, because it does not lead, or leads no longer.

    Each call to PD may be made again, also if it has had its effect.
    """


NOT_LEADING = NotLeading()


@dataclass(frozen=True, slots=True)
class PutMember:
    """A member tells the leader its name and addresses. Its priority stays as it is. Result: None."""

    member: MemberRecord


@dataclass(frozen=True, slots=True)
class AddMember:
    """Add a member that is not started yet. Result: its MemberRecord."""

    peer_url: str


@dataclass(frozen=True, slots=True)
class RemoveMember:
    """Remove a member for good. Result: None. The leader cannot remove itself: transfer leadership first."""

    member_id: int


@dataclass(frozen=True, slots=True)
class SetPriority:
    """Set how much a member is preferred as leader. Result: None."""

    member_id: int
    priority: int


@dataclass(frozen=True, slots=True)
class TransferLeadership:
    """Let another member lead; 0: any. Result: None once the transfer has begun."""

    member_id: int


MemberCall = PutMember | AddMember | RemoveMember | SetPriority | TransferLeadership
MEMBER_CALLS = (PutMember, AddMember, RemoveMember, SetPriority, TransferLeadership)

Input = Called | store.Input
Effect = (
    Answer
    | SendOrder
    | PdNote
    | PdFatal
    | store.SendRaft
    | store.SendSnapshot
    | store.Sync
    | store.CheckRegion
    | store.PurgeRange
    | store.Note
    | store.Fatal
)
