"""The commits that a client has under way, and which of them their callers have abandoned.

A caller abandons a commit if it gives up, and also if it makes other calls meanwhile, as a signal handler does.
"""

from functools import cached_property

from flaredb.client.core.deadlines import Deadline
from flaredb.client.core.errors import ClientError, TimeoutError
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Group, Plan, Shield, Wait
from flaredb.client.core.txn.state.callers import OVERTAKEN
from flaredb.client.core.txn.state.key_ranges import PendingWrites, WriteSet
from flaredb.client.core.txn.state.write_buffer import WriteBuffer

OVERTAKEN_POLL_MS = 5
"""How often a commit that its caller has overtaken looks whether that is back."""


class RunningCommit:
    """All attempts of one commit."""

    is_queued = False
    """It has sent nothing, waits behind a backlog or for its caller, and is dropped if that gives up. So no
    other write needs to wait for it."""
    has_waited = False
    """It has waited for a cancelled commit, whose waiters wake together."""
    abandoned_ms = 0
    ended_at = 0
    """Once it has ended: the value of RunningCommits.ends then."""
    commit_ts = 0
    """Once it has ended: 0 if nothing was applied, MAX_TS if that is unknown."""

    def __init__(self, buffer: WriteBuffer, deadline: Deadline, driver: object) -> None:
        self._buffer, self.deadline, self.driver = buffer, deadline, driver
        self.shield = Shield()
        self.waiters: list[Group] = []

    @property
    def is_interrupted(self) -> bool:
        """True if its caller is making other calls. It may come back, or give up."""
        return self.shield.caller is not None and self.shield.caller.later_writes is not None

    @cached_property
    def writes(self) -> WriteSet:
        """What any of its attempts may write."""
        buffer = self._buffer
        if buffer.change is not None:
            return WriteSet([buffer.change[0].key])
        return WriteSet([*buffer.writes, *buffer.adds, *buffer.checked], buffer.cleared)


class RunningCommits:
    """The commits that one client has under way, and an index by key of those that their callers have abandoned.

    The client's event loops share them, so each table is changed or copied in a single step.
    """

    def __init__(self, client: Core) -> None:
        self._client = client
        self.last_given_up = client.last_given_up
        self._awaited: dict[RunningCommit, None] = {}
        self._abandoned: PendingWrites[RunningCommit] = PendingWrites()
        self.ends = 0

    def add(self, commit: RunningCommit) -> None:
        """Note that a commit begins."""
        self._awaited[commit] = None
        if (caller := commit.shield.caller) is not None:
            if caller.outer is not None:
                caller.note_write(commit.writes)
            self._hold_if_overtaken(commit)

    def set_queued(self, commit: RunningCommit, is_queued: bool) -> Plan[None]:
        """Say after a wait whether it is still behind a backlog. It also waits here for a caller who has overtaken it.

        Errors: ClientError if it is dropped; TimeoutError.
        """
        while commit.is_queued:
            commit.is_queued = is_queued  # first, because another thread may have seen it as queued
            if commit.shield.is_given_up():
                raise ClientError("its caller has left while it was queued")
            if not self._hold_if_overtaken(commit):
                return
            if self._client.now_ms() >= commit.deadline.ms:
                raise TimeoutError(f"the deadline passed: {OVERTAKEN}; nothing of this call was applied")
            yield Wait(OVERTAKEN_POLL_MS)
        commit.is_queued = is_queued

    def _hold_if_overtaken(self, commit: RunningCommit) -> bool:
        """Queue a commit that its caller has overtaken. If that is only away, its next writes follow the commit."""
        if not commit.is_interrupted or commit not in self._awaited:  # else they follow it already
            return False
        if commit.shield.caller.is_overtaken(commit.writes):
            commit.is_queued = True
            return True
        if not commit.is_queued:
            self.abandon(commit)
        return False

    def abandon(self, commit: RunningCommit) -> None:
        """Note that its caller does not wait for it any more."""
        if commit in self._awaited and not commit.is_queued:
            commit.abandoned_ms = self._client.now_ms()
            self._abandoned.add(commit, commit.writes)
        self._awaited.pop(commit, None)
        if commit.ended_at:
            self._abandoned.discard(commit)

    def end(self, commit: RunningCommit) -> None:
        """Note that it cannot come after a later write any more."""
        commit.ended_at = self.ends = self.ends + 1
        self._awaited.pop(commit, None)
        self._abandoned.discard(commit)

    def is_empty(self) -> bool:
        """True if no commit is under way. ``abandon`` adds before it removes, so this looks in the opposite order."""
        return not self._awaited and not self._abandoned.writes

    def abandoned(self) -> PendingWrites[RunningCommit]:
        """Those that are abandoned and have not ended."""
        if self.last_given_up is not (last := self._client.last_given_up):
            for commit in self._awaited.copy():
                if commit.shield.is_given_up() or (commit.is_interrupted and not commit.is_queued):
                    self.abandon(commit)
            self.last_given_up = last
        return self._abandoned
