"""Shortcuts for a steady group: one leader, whose followers have or are being sent all of its log.

Each method does what ``step``, ``propose`` or a Ready would do in one common case, without their objects and calls. In
any other case it changes nothing and says so, and the caller takes the general way. The two ways mix freely.
"""

from collections.abc import Iterable
from typing import Final

from . import leader
from .node_view import NodeView
from .progress import ProgressState
from .types import ENTRY_OVERHEAD_BYTES, Entry, EntryType, StateRole

_LEADER: Final = StateRole.Leader
_FOLLOWER: Final = StateRole.Follower
_NORMAL: Final = EntryType.EntryNormal
_REPLICATE: Final = ProgressState.Replicate

Append = tuple[Iterable[int], int, int, int]
"""MsgAppends of one entry, which is of the same term as the entry before it: (receivers, term, its index, commit)."""

Ack = tuple[int, int, int, int]
"""A MsgAppendResponse that accepts: (to, term, index, commit)."""

Record = tuple[int, int, int, int]
"""What a Ready that is not persisted yet holds: (its number, last index, last term, snapshot index); 0 for none."""


class SteadyNode(NodeView):
    """The shortcuts of RawNode, which describes the fields."""

    __slots__ = (
        "_ack",
        "_advanced",
        "_number",
        "_prev_commit",
        "_prev_leader",
        "_prev_state",
        "_prev_term",
        "_prev_vote",
        "_records",
        "_since_index",
        "_unsynced_vote",
    )

    _ack: Ack | None
    _advanced: int
    _number: int
    _prev_commit: int
    _prev_leader: int
    _prev_state: StateRole
    _prev_term: int
    _prev_vote: int
    _records: list[Record]
    _since_index: int
    _unsynced_vote: int

    def hear_leader(self, from_: int, term: int, commit: int) -> int | None:
        """Handle a heartbeat that changes nothing and confirms no read.

        Returns the commit index for the response, or None if the message needs ``step``.
        """
        raft = self.raft
        committed = raft.raft_log.committed
        if (
            raft.state is not _FOLLOWER
            or term != raft.term
            or term != self._prev_term
            or from_ != raft.leader_id
            or commit > committed
            or self._records
            or raft.vote != self._prev_vote
            or raft.pending_request_snapshot
        ):
            return None
        raft.election_elapsed = 0
        raft.ticks_since_leader = 0
        return committed

    def hear_commit(self, from_: int, term: int, commit: int) -> bool:
        """Take a higher commit index from a heartbeat, ahead of the rest of it. True if it did: there is a Ready."""
        raft = self.raft
        log = raft.raft_log
        if not log.committed < commit <= log.tail_index:
            return False
        if raft.state is not _FOLLOWER or term != raft.term or from_ != raft.leader_id:
            return False
        log.committed = commit
        return True

    def hear_follower(self, from_: int, term: int, tick: int) -> bool:
        """Handle the heartbeat response of a member that has the whole log. False if the message needs ``step``.

        ``tick``: the leader's time when it sent that heartbeat.
        """
        raft = self.raft
        if raft.state is not _LEADER or term != raft.term:
            return False
        pr = raft.prs.progress.get(from_)
        if pr is None or pr.state is not _REPLICATE or pr.matched < raft.raft_log.tail_index:
            return False
        if pr.pending_request_snapshot or pr.ins.count():
            return False
        leader.hear(raft, pr, tick)
        return True

    def propose_steady(self, data: bytes) -> Append | None:
        """Propose an entry on a leader that can send it to every member at once. None if it needs ``propose``.

        The caller sends the appends. They need not wait for a sync.
        """
        raft = self.raft
        log, term, me, progress = raft.raft_log, raft.term, raft.id, raft.prs.progress
        index = log.tail_index + 1
        if (
            raft.state is not _LEADER
            or term != self._prev_term
            or term != log.tail_term
            or self._unsynced_vote
            or raft.msgs
            or raft.lead_transferee is not None
            or me not in progress
        ):
            return None
        others = {}
        for to, pr in progress.items():
            if to != me:
                if pr.next_idx != index or pr.state is not _REPLICATE or pr.pending_request_snapshot or pr.ins.full():
                    return None
                others[to] = pr
        log.unstable.entries.append(Entry(_NORMAL, term, index, data))
        log.tail_index = index
        size_bytes = len(data) + ENTRY_OVERHEAD_BYTES if raft.inflight_bytes_counted else 0
        for pr in others.values():
            pr.next_idx = index + 1
            pr.ins.add(index, size_bytes)
        return others, term, index, log.committed

    def hear_append(self, from_: int, term: int, index: int, data: bytes, commit: int) -> bool:
        """Handle a MsgAppend of one normal entry at ``index``, which like the entry before it is of the message's term.

        False if the message needs ``step``. Otherwise there is a Ready, with the response.
        """
        raft = self.raft
        log = raft.raft_log
        if (
            index != log.tail_index + 1
            or term != raft.term
            or term != log.tail_term
            or term != self._prev_term
            or from_ != raft.leader_id
            or raft.state is not _FOLLOWER
            or raft.pending_request_snapshot
        ):
            return False
        raft.election_elapsed = raft.ticks_since_leader = 0
        log.unstable.entries.append(Entry(_NORMAL, term, index, data))
        log.tail_index = index
        if commit > log.committed:
            log.committed = commit if commit < index else index
        self._ack = (from_, term, index, log.committed)
        return True

    def hear_ack(self, from_: int, term: int, index: int) -> bool | None:
        """Handle a MsgAppendResponse that accepts new entries, from a member that was sent the whole log.

        Returns whether the commit index has moved, or None if the message needs ``step``.
        """
        raft = self.raft
        log = raft.raft_log
        pr = raft.prs.progress.get(from_)
        if (
            pr is None
            or raft.state is not _LEADER
            or term != raft.term
            or pr.state is not _REPLICATE
            or not pr.matched < index <= log.tail_index < pr.next_idx
            or raft.lead_transferee is not None
            or not raft.skip_bcast_commit
            or raft.pending_conf_index > log.applied
            or pr.ins.full()
        ):
            return None
        pr.recent_active, pr.paused, pr.matched = True, False, index
        pr.ins.free_to(index)
        return index > log.committed and log.maybe_commit(raft.prs.maximal_committed_index(), term)

    def take_steady(self) -> tuple[int, list[Entry], Ack | None, int] | None:
        """``ready()`` and ``advance_append_async`` in one, if only the log and the commit index have changed; or None.

        Returns (number, entries, ack, commit index). If there are entries, the caller stages and syncs them, then sends
        the ack and calls ``on_persist_ready(number)``. Committed entries are left to ``take_committed`` or a Ready.
        """
        raft = self.raft
        log = raft.raft_log
        unstable = log.unstable
        if (
            raft.msgs
            or raft.term != self._prev_term
            or raft.vote != self._prev_vote
            or raft.leader_id != self._prev_leader
            or raft.state is not self._prev_state
            or raft.read_states
            or unstable.snapshot is not None
        ):
            return None
        self._prev_commit = commit = log.committed
        entries = unstable.entries
        if not entries:
            return 0, [], None, commit
        self._number = self._advanced = number = self._number + 1
        self._records.append((number, log.tail_index, log.tail_term, 0))
        unstable.entries, unstable.offset = [], log.tail_index + 1
        ack, self._ack = self._ack, None
        return number, entries, ack, commit

    def take_committed(self) -> list[Entry]:
        """The next entries to apply. Only for after ``take_steady``: a Ready has its own."""
        raft = self.raft
        if raft.raft_log.committed <= self._since_index:
            return []
        entries = raft.raft_log.next_entries_since(self._since_index, raft.max_committed_size_per_ready)
        if entries:
            self._since_index = entries[-1].index
        return entries
