"""The placement core: one step takes calls and returns answers. Its only I/O is unsynced writes to its engine.

A step runs in this order:

1. Finished syncs release the answers that waited for them.
2. New calls are handled in the order they came.
3. Waiting calls are tried again if regions changed. A call whose time is up gets the best answer known.
4. Scheduling does a bounded part of the work that is due.
5. Staged writes go to the engine. If an answer depends on their durability, one Sync covers the whole step.

Effects leave in the order in which they were made. While a sync is under way, later effects queue behind it, so a
client never reads state that a power cut could still undo. Timestamps are the exception both ways: those below the
durable bound depend on no other write and leave at once, and nothing queues behind an early renewal of that bound.
"""

from collections import deque
from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Any

from flaredb.engine.base import EngineError
from flaredb.model.clocks import ClusterClock
from flaredb.model.damage import Damage
from flaredb.model.ids import ClusterId
from flaredb.model.restores import HalfRestored, Restore
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.backups import BackupSchedule
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.gc import GcSafePoints
from flaredb.pd.cluster.heat import Heat
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.messages import Answer, Called, Effect, Fatal, Input, Sync, SyncDone, TakeTimestamps
from flaredb.pd.cluster.region_tree import RegionTree
from flaredb.pd.cluster.state import PdState, Rows
from flaredb.pd.cluster.stores import Stores
from flaredb.pd.cluster.timekeeping import Timekeeper
from flaredb.pd.cluster.tso import TimestampOracle
from flaredb.pd.handlers import Handlers, NotYet
from flaredb.pd.schedule.scheduling import Scheduling
from flaredb.pd.schedule.splitter import Job
from flaredb.pd.waiting_calls import WaitingCalls
from flaredb.wire.pd_states import PdIdent
from flaredb.wire.rule_sets import ConflictingRuleSet, RuleSets

if TYPE_CHECKING:
    from flaredb.model.holds import Hold

IsSure = Callable[[Any], bool]
"""True if this PD certainly led during a call with this stamp (TakeTimestamps.stamp), or None."""


def _always(_stamp: Any) -> bool:
    return True


class PdCore:
    """One placement driver.

    Invariants: answers other than timestamps leave in the order in which they were made; _unsynced holds the effects
    that wait for each sync under way, oldest first; _synced <= _sync_sequence.

    Errors of the constructor: StateCorrupted; ConfigError for an invalid configuration.
    An engine failure becomes a Fatal effect; after it the core gives no more answers.
    """

    def __init__(
        self,
        config: PdConfig,
        rows: Rows,
        rng: Random,
        *,
        ids_are_sure: bool = False,
        has_moved: bool = False,
        clock: ClusterClock | None = None,
    ) -> None:
        """Load the rows. If there are none, create a new cluster with a random id.

        ``ids_are_sure``: the rows are no old copy, because PD was running until a moment ago. Otherwise it waits for
        the stores to tell which ids are in use (cluster/ids.py). ``has_moved``: the rows were written elsewhere, and
        may be a copy of those of a PD that still runs.

        ``rng`` is also used later, to sample regions for balancing. ``clock``: the cluster time of the member; without
        it the wall clock is believed.

        Post: the cluster id is durable, if ``rows`` are when they are synced.
        """
        config.validate()
        fresh_ident = PdIdent(rng.getrandbits(63) + 1)
        self._state = PdState(rows)
        self._handlers = Handlers(self._state, config, fresh_ident, rng, ids_are_sure=ids_are_sure, clock=clock)
        self._state.delete_loads()
        if has_moved:
            self.stores.await_reports()
        if self._state.write_staged():
            rows.sync()
        self._waiting = WaitingCalls(config.park_ms, config.parked_calls_max)
        self._early: list[Called] = []
        """Calls for timestamps in the first seconds of a leader, while the time is not known or below the bound."""
        self._sync_sequence = 0
        self._synced = 0
        self._bound_sequence = 0
        """The sync that covers the oracle's newest save."""
        self._is_sure: IsSure = _always
        self._timestamps: list[Effect] = []
        """This step's answers to calls for timestamps."""
        self._unsynced: deque[tuple[int, list[Effect]]] = deque()
        self._effects: list[Effect] = []
        self._now_ms = 0
        self._due_ms: int | None = 0
        """See ``next_deadline_ms``. Only ``step`` changes anything on which it depends."""

    # ------------------------------------------------------------ facts for the server, read only

    @property
    def cluster_id(self) -> ClusterId:
        """Never 0."""
        return ClusterId(self._handlers.ident.cluster_id)

    @property
    def stores(self) -> Stores:
        """Stores by id; callers must not change them."""
        return self._handlers.stores

    @property
    def regions(self) -> RegionTree:
        """The region directory; callers must not change it."""
        return self._handlers.regions

    @property
    def reaches_data(self) -> bool:
        """True once a region's leader has reported, which never happens to a copy of PD without stores."""
        return self.regions.tallies.reported > 0

    @property
    def heat(self) -> Heat:
        """The traffic of the last 24 hours by keys."""
        return self._handlers.heat

    @property
    def tso(self) -> TimestampOracle:
        """The source of timestamps."""
        return self._handlers.tso

    @property
    def time(self) -> Timekeeper:
        """The cluster time as of the last step."""
        return self._handlers.time

    @property
    def rule_sets(self) -> RuleSets:
        """The rule sets by name."""
        return self._handlers.rule_sets.all

    @property
    def damage(self) -> list[Damage]:
        """The stores that are damaged, or were lately."""
        return list(self._handlers.damage.records.values())

    @property
    def conflicting_rule_sets(self) -> list[ConflictingRuleSet]:
        """The rule sets of stores that conflict with these."""
        return self._handlers.rule_sets.conflicting

    @property
    def gc(self) -> GcSafePoints:
        """The GC safe points."""
        return self._handlers.gc

    @property
    def versions_kept_ms(self) -> int:
        """How long old versions stay without a barrier; 0 if that is up to a client that collects garbage."""
        return 0 if self.gc.is_left_to_client else self._handlers.gc_life_ms

    def holds(self, now_ms: int) -> list[Hold]:
        """What keeps garbage collection and the continuous backup behind."""
        from flaredb.pd.cluster.holds import gc_holds, log_holds  # here, because a directory opens without it

        wall_ms = self.time.at(now_ms)
        of_gc = gc_holds(self.gc, self._handlers.gc_life_ms, self.bootstrapped_at_ms or 0, wall_ms)
        return [*of_gc, *(log_holds(self.backups.log, self.gc, wall_ms) if self.backups.window_ms else ())]

    @property
    def settings(self) -> LiveSettings:
        """Those that may change at run time."""
        return self._handlers.settings

    @property
    def max_replicas(self) -> int:
        """Replicas wanted per region."""
        return self._handlers.max_replicas

    @property
    def bootstrapped_at_ms(self) -> int | None:
        """Unix milliseconds; None while the cluster has no regions."""
        return self._handlers.bootstrapped_at_ms

    @property
    def backed_up_at_ms(self) -> int:
        """The moment of the newest backup of all data, in unix milliseconds; 0: none is known."""
        return self._handlers.backed_up_at_ms

    @property
    def logged_until_ms(self) -> int:
        """The last moment that a continuous backup can restore, in unix milliseconds; 0: none."""
        return self.tso.offset.unix_ms(self.backups.log.saved_ts >> LOGICAL_BITS)

    @property
    def backups(self) -> BackupSchedule:
        """When PD makes the next backup, and how the newest ended."""
        return self._handlers.backups

    @property
    def unfinished_restores(self) -> list[Restore]:
        """Those that are running, or were interrupted."""
        return self._handlers.restores.unfinished

    @property
    def half_restored(self) -> list[HalfRestored]:
        """When ranges had only a part of a restore."""
        return self._handlers.restores.halves

    @property
    def waits_for(self) -> str:
        """What must happen before the first regions are created; "" if they exist."""
        return self._handlers.waits_for

    @property
    def last_id(self) -> int:
        """The largest id that is known to be allocated."""
        return self._handlers.ids.last

    @property
    def ids_are_sure(self) -> bool:
        """True once PD knows which ids are in use."""
        return self._handlers.ids.is_sure

    @property
    def scheduling(self) -> Scheduling:
        """Operators, schedulers and settings; callers must not change them."""
        return self._handlers.scheduling

    @property
    def parked_calls(self) -> int:
        """Number of calls that wait because their answer is not known yet."""
        return len(self._waiting) + len(self._early)

    def next_deadline_ms(self) -> int | None:
        """Latest time at which ``step`` must be called again even without inputs; None if it need not be."""
        due_ms, renewal_ms = self._due_ms, self._handlers.tso.due_ms
        return due_ms if renewal_ms is None or (due_ms is not None and due_ms < renewal_ms) else renewal_ms

    # ------------------------------------------------------------ the step

    def step(self, now_ms: int, wall_ms: int, inputs: Sequence[Input], is_sure: IsSure = _always) -> list[Effect]:
        """Handle the inputs in order and return the effects, in the order in which to carry them out.

        Effects wait for a Sync even if nothing was written, unless ``is_sure`` rules out that another PD leads already.

        Units: ``now_ms`` is monotonic time; ``wall_ms`` is unix time, which may go back.
        """
        self._now_ms, self._is_sure = now_ms, is_sure
        self._effects, self._timestamps = [], []
        self._handlers.start_step(now_ms, wall_ms)
        released: list[Effect] = []
        may_change = self._due_ms is not None and self._due_ms <= now_ms
        for item in inputs:
            if isinstance(item, SyncDone):
                released += self._release(item.sequence)
            elif type(item.call) is TakeTimestamps and (self._early or self._handlers.timestamps_due_ms > now_ms):
                self._early.append(item)
            else:
                self._call(item)
                may_change = may_change or type(item.call) is not TakeTimestamps
        if may_change or self._early:  # timestamps come by the thousand, and change nothing else
            self._go_on()
        return released + self._write()

    def _go_on(self) -> None:
        """Do what the inputs, or the time, have made possible."""
        handlers = self._handlers
        if self._early and handlers.timestamps_due_ms <= self._now_ms:
            early, self._early = self._early, []
            for called in early:
                self._call(called)
        if handlers.may_answer:
            handlers.may_answer = False
            self._poll_again()
        for called in self._waiting.take_due(self._now_ms):
            result = handlers.handle(called.call)
            self._effects.append(Answer(called.token, result.best if isinstance(result, NotYet) else result))
        handlers.scheduling.run()
        self._effects = [*handlers.take_notes(), *self._effects, *handlers.scheduling.take_effects()]
        due = [self._waiting.next_deadline_ms, handlers.scheduling.next_due_ms]
        due.append(handlers.timestamps_due_ms if self._early else None)
        self._due_ms = min((moment_ms for moment_ms in due if moment_ms is not None), default=None)

    def _release(self, sequence: int) -> list[Effect]:
        self._synced = max(self._synced, sequence)
        if self._synced >= self._bound_sequence:
            self.tso.on_saved()
        released: list[Effect] = []
        while self._unsynced and self._unsynced[0][0] <= self._synced:
            released += self._unsynced.popleft()[1]
        return released

    def _write(self) -> list[Effect]:
        """Write what the step staged. Returns the effects that can leave now; the others wait for a sync."""
        effects, tso = self._effects, self._handlers.tso
        saves_bound = tso.finish_step()
        try:
            must_sync = self._state.write_staged() or (bool(effects) and not self._is_sure(None))
        except EngineError as error:
            return [Fatal(str(error), error.exit_status)]
        leaving: list[Effect] = []
        if tso.must_wait:
            effects += self._timestamps
        else:
            leaving = self._timestamps
        if must_sync or saves_bound:
            self._sync_sequence += 1
            leaving.append(Sync(self._sync_sequence))
            if saves_bound:
                self._bound_sequence = self._sync_sequence
        if must_sync or tso.must_wait:
            self._unsynced.append((self._sync_sequence, effects))
        elif self._unsynced:
            self._unsynced[-1][1].extend(effects)
        else:
            leaving += effects
        return leaving

    def _call(self, called: Called) -> None:
        result = self._handlers.handle(called.call)
        if isinstance(result, NotYet):
            if self._waiting.add(called, self._now_ms):
                return
            result = result.best
        if isinstance(result, Job):
            result.park(called.token)
        elif type(called.call) is TakeTimestamps and self._is_sure(called.call.stamp):
            self._timestamps.append(Answer(called.token, result))
        else:
            self._effects.append(Answer(called.token, result))

    def _poll_again(self) -> None:
        for deadline_ms, called in self._waiting.take_all():
            result = self._handlers.handle(called.call)
            if isinstance(result, NotYet):
                self._waiting.put_back(deadline_ms, called)
            else:
                self._effects.append(Answer(called.token, result))
