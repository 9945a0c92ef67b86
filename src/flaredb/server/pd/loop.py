"""The loop of a PD process: steps the member and performs its effects."""

import asyncio
import gc
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Protocol

from flaredb.model.exits import exit_status_of
from flaredb.model.ids import ClusterId, StoreId
from flaredb.model.orders import RegionOrder
from flaredb.pd.cluster import messages as pd
from flaredb.pd.cluster.schedule_messages import SendOrder
from flaredb.pd.core import PdCore
from flaredb.pd_member.member import PdMember
from flaredb.pd_member.messages import Effect, Input, MemberCall, NotLeading
from flaredb.server.grpc.call import Status
from flaredb.server.grpc.coroutines import CallFailed
from flaredb.server.observe.logs import log_event
from flaredb.server.pd.newcomers import Newcomers
from flaredb.server.store.loop import monotonic_ms
from flaredb.server.syncer import Syncer
from flaredb.store import messages as store
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.peers.messages import (
    PeerMessage,
)

FIRST_POLL_SECONDS = 0.001
POLL_SECONDS = 0.02
"""The longest time between two polls while somebody waits for a leader."""

COLLECT_AFTER_SECONDS = 1.0
"""A former core is freed this much later, when its calls have ended. Its parts refer to each other, and by itself the
garbage collector comes to such old objects only after hours (server/process.py)."""

log = logging.getLogger(__name__)


NOT_LEADER = "not leader"
"""Official clients look for this text."""


class LeadershipLost(CallFailed):
    """This member does not lead, or led no longer before it could answer. The call may be made again."""

    def __init__(self) -> None:
        super().__init__(Status.UNAVAILABLE, NOT_LEADER)


class GroupLinks(Protocol):
    """The connections to the other members, and what else the region under PD needs."""

    def send_raft(self, to_store: StoreId, envelopes: list[PeerMessage]) -> None: ...
    def send_snapshot(self, order: store.SendSnapshot) -> None: ...
    def purge_range(self, order: store.PurgeRange) -> None: ...


class PdLoop:
    """Owns the member. Use it on the event loop's thread only."""

    def __init__(self, member: PdMember, syncer: Syncer, fatal: Callable[[str, int], None]) -> None:
        self.member = member
        self.newcomers = Newcomers()
        self.links: GroupLinks | None = None
        """Set before ``start``."""

        self.on_order: Callable[[StoreId, RegionOrder], None] = lambda _store_id, _order: None
        """Sends an order to a store. Orders lost before this is set do no harm, because PD repeats them."""

        self.check_membership: Callable[[], None] = lambda: None
        """Asks the other members whether this one was removed, and submits RegionChecked."""

        self.on_deposed: Callable[[], None] = lambda: None
        """Called when the core is gone: this member leads no longer, or it has to make a new core."""

        self._syncer = syncer
        self._fatal = fatal
        self._loop = asyncio.get_running_loop()
        self._inbox: list[Input] = []
        self._is_started = False
        self._is_scheduled = False
        self._is_stopped = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_due_ms: int | None = None
        """The time for which the timer is set; None if it is not."""

        self._cluster_id = ClusterId(0)
        self._core: PdCore | None = None
        """The member's core as of the last step."""

    # ------------------------------------------------ who leads

    @property
    def core(self) -> PdCore:
        """PD's core, for reading only. Errors: LeadershipLost unless this member leads."""
        core = self.member.core
        if core is None:
            raise LeadershipLost
        return core

    @property
    def leads(self) -> bool:
        """True if this member leads; its core may not be ready yet, then calls wait for it."""
        return self.member.is_leader

    @property
    def serves(self) -> bool:
        """True if this member leads and its core is ready."""
        return self.member.core is not None

    @property
    def cluster_id(self) -> ClusterId:
        """The cluster's id; 0 until this member knows it."""
        if not self._cluster_id:
            self._cluster_id = self.member.cluster_id
        return self._cluster_id

    def leader(self) -> MemberRecord | None:
        """The member that leads, if this one hears it and knows where clients can reach it."""
        leader_id = self.member.leader_id(monotonic_ms())
        found = (record for record in self.member.members() if record.id == leader_id and record.client_urls)
        return next(found, None) if leader_id else None

    async def wait_for_leader(self, seconds: float) -> MemberRecord | None:
        """The leader as soon as it is known, and the cluster's id too; None if it is not within this time.

        This member counts as leader once it serves.
        """
        poll_s = FIRST_POLL_SECONDS
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while True:
                    leader = self.leader() if self.cluster_id else None
                    if leader is not None and (self.serves or not self.leads):
                        return leader
                    await asyncio.sleep(poll_s)
                    poll_s = min(1.2 * poll_s, POLL_SECONDS)
        return None

    # ------------------------------------------------ the loop

    async def call(self, call: pd.Call | MemberCall) -> Any:
        """Pass a call to PD's core. Returns its result once it is durable.

        Errors: PdError if the core refuses the call; LeadershipLost.
        """
        result = await self.begin(call)
        if isinstance(result, NotLeading):
            raise LeadershipLost
        if isinstance(result, pd.PdError):
            raise result
        return result

    def begin(self, call: pd.Call | MemberCall, at_once: bool = True) -> asyncio.Future[Any]:
        """Pass a call to PD's core without waiting. NotLeading and PdError are results, too."""
        future: asyncio.Future[Any] = self._loop.create_future()
        called = pd.Called(future, call)  # type: ignore[arg-type]
        if at_once and type(call) is pd.TakeTimestamps and self._is_started and not self._is_scheduled:
            # Every transaction waits for these. A step now saves two rounds of the event loop.
            self._inbox.append(called)
            self._run()
        else:
            self.submit(called)
        return future

    def start(self) -> None:
        """Begin stepping. Inputs submitted earlier wait until now, because effects could not be performed yet."""
        self._is_started = True
        self._schedule()

    def stop(self) -> None:
        """Run no further step. Waiting calls stay unanswered and end with their connections."""
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()

    def submit(self, item: Input) -> None:
        """Queue an input for the next step."""
        self._inbox.append(item)
        self._schedule()

    def _schedule(self) -> None:
        if self._is_started and not (self._is_scheduled or self._is_stopped):
            self._is_scheduled = True
            self._loop.call_soon(self._run)

    def _run(self) -> None:
        self._is_scheduled = False
        if self._is_stopped:
            return
        inputs, self._inbox = self._inbox, []
        try:
            for effect in self.member.step(monotonic_ms(), time.time_ns() // 1_000_000, inputs):
                self._perform(effect)
            self._plan_next()
        except Exception as error:
            self.stop()
            self._fatal(f"an invariant is broken: {type(error).__name__}: {error}", exit_status_of(error))
            raise
        if self.member.core is not self._core:
            before, self._core = self._core, self.member.core
            if before is not None:
                self.on_deposed()
                self._loop.call_later(COLLECT_AFTER_SECONDS, gc.collect)

    def _plan_next(self) -> None:
        due_ms = self.member.next_deadline_ms()
        if due_ms == self._timer_due_ms:
            return
        if self._timer is not None:
            self._timer.cancel()
        self._timer_due_ms = due_ms
        self._timer = self._loop.call_later(max(due_ms - monotonic_ms(), 0) / 1000, self._on_timer)

    def _on_timer(self) -> None:
        self._timer_due_ms = None
        self._schedule()

    def _perform(self, effect: Effect) -> None:
        assert self.links is not None, "set before start"
        if isinstance(effect, pd.Answer):
            if not effect.token.done():
                effect.token.set_result(effect.result)
        elif isinstance(effect, store.Sync):
            self._syncer.sync(effect.sequence, self._on_synced, self._on_sync_failed)
        elif isinstance(effect, store.SendRaft):
            self.links.send_raft(effect.to_store, effect.envelopes)
        elif isinstance(effect, pd.Note | store.Note):
            log_event(log, getattr(logging, effect.level), effect.event, **dict(effect.fields))
        elif isinstance(effect, SendOrder):
            self.on_order(effect.store_id, effect.order)
        elif isinstance(effect, store.SendSnapshot):
            self.links.send_snapshot(effect)
        elif isinstance(effect, store.PurgeRange):
            self.links.purge_range(effect)
        elif isinstance(effect, store.CheckRegion):
            self.check_membership()
        else:
            assert isinstance(effect, pd.Fatal | store.Fatal), f"unknown effect {effect!r}"
            self.stop()
            self._fatal(effect.reason, effect.exit_status)

    def _on_synced(self, sequence: int) -> None:
        self.submit(store.SyncDone(sequence))

    def _on_sync_failed(self, error: Exception) -> None:
        self.stop()
        self._fatal(f"the storage engine failed to sync: {error}", exit_status_of(error))
