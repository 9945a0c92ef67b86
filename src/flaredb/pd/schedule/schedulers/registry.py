"""The active schedulers. People add, remove and pause them; ``Schedulers.run`` runs those that are due."""

import difflib

from flaredb.model.ids import StoreId
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.pd.cluster.schedule_messages import SchedulerView
from flaredb.pd.schedule.schedulers.balance_hot_region import BalanceHotRegion
from flaredb.pd.schedule.schedulers.balance_leader import BalanceLeader
from flaredb.pd.schedule.schedulers.balance_region import BalanceRegion
from flaredb.pd.schedule.schedulers.base import BUSY_INTERVAL_MS, Scheduler
from flaredb.pd.schedule.schedulers.evict_leader import EvictLeader
from flaredb.pd.schedule.view import EXAMINED_MAX, View
from flaredb.support.lazy_dataclasses import dataclass

BALANCE = {kind.name: kind for kind in (BalanceHotRegion, BalanceLeader, BalanceRegion)}
KNOWN = (*BALANCE, EvictLeader.name)
DEFAULT: dict[str, list[int]] = {name: [] for name in BALANCE}
IDLE_INTERVAL_MS = 5_000
RESUME_MS = 5
_BACKOFF = 2
PAUSE_S_MAX = 10**9


@dataclass(slots=True)
class _Entry:
    scheduler: Scheduler
    interval_ms: int = BUSY_INTERVAL_MS
    next_ms: int = 0
    paused_at_ms: int = 0
    """Unix milliseconds, as is ``resume_at_ms``; 0 if not paused."""

    resume_at_ms: int = 0
    summary: str = ""
    did_something: bool = False


class Schedulers:
    """The active schedulers by name. Invariant: the settings have the same schedulers saved."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._entries: dict[str, _Entry] = {}
        recorded = view.settings.schedulers
        for name, stores in sorted((DEFAULT if recorded is None else recorded).items()):
            if name in KNOWN:
                self._entries[name] = _Entry(_make(name, [StoreId(store_id) for store_id in stores]))
        if BalanceHotRegion.name not in self._entries:
            view.loads.forget_all()

    @property
    def evicted(self) -> frozenset[StoreId]:
        """The stores of evict-leader-scheduler, which must get no leaders; also while it is paused."""
        entry = self._entries.get(EvictLeader.name)
        return frozenset(entry.scheduler.stores) if entry and isinstance(entry.scheduler, EvictLeader) else frozenset()

    @property
    def next_due_ms(self) -> int | None:
        """When ``run`` must be called; None without schedulers."""
        return min((entry.next_ms for entry in self._entries.values()), default=None)

    def wake(self) -> None:
        """Run all schedulers soon, because something changed."""
        for entry in self._entries.values():
            entry.interval_ms = BUSY_INTERVAL_MS
            entry.next_ms = min(entry.next_ms, self._view.now_ms + BUSY_INTERVAL_MS)

    def run(self, wall_ms: int) -> None:
        """Run the schedulers that are due, the most overdue first, and start their operators. Some may stay due."""
        view = self._view
        until = view.examined + EXAMINED_MAX
        for _, entry in sorted(self._entries.items(), key=lambda item: (item[1].next_ms, item[0])):
            if entry.next_ms > view.now_ms or view.examined >= until:
                return
            admitted, again_ms = 0, None
            if entry.resume_at_ms <= wall_ms:
                entry.paused_at_ms = entry.resume_at_ms = 0
                outcome = entry.scheduler.schedule(view)
                if outcome.is_unfinished:
                    entry.next_ms = view.now_ms + max(RESUME_MS, outcome.again_ms or 0)
                    continue
                refused = ""
                for operator in outcome.operators:
                    reason = view.controller.add(operator)
                    admitted += not reason
                    refused = reason or refused
                entry.summary, again_ms = outcome.summary or refused, outcome.again_ms
            entry.did_something = bool(admitted)
            entry.interval_ms = BUSY_INTERVAL_MS if admitted else min(IDLE_INTERVAL_MS, entry.interval_ms * _BACKOFF)
            entry.next_ms = view.now_ms + min(entry.interval_ms, again_ms or entry.interval_ms)

    # ------------------------------------------------------------ by people

    def views(self, wall_ms: int) -> tuple[SchedulerView, ...]:
        """The schedulers as tools show them, by name."""
        return tuple(self._view_of(name, wall_ms) for name in sorted(self._entries))

    def runs(self, name: str) -> bool:
        """True if the scheduler exists, and was not paused when its turn last came."""
        return name in self._entries and not self._entries[name].resume_at_ms

    def summary(self, name: str) -> str:
        """Why the scheduler's last run started no operator; "" if it did, or if the scheduler does not exist."""
        entry = self._entries.get(name)
        return entry.summary if entry else ""

    def add(self, name: str, store_id: StoreId | None) -> None:
        """Add a scheduler, or a store to evict-leader-scheduler. Errors: PdError."""
        if name not in KNOWN:
            raise _unknown(name, KNOWN)
        if name == EvictLeader.name:
            self._add_evicted(store_id)
        elif name in self._entries:
            raise PdError(PdErrorKind.INVALID_VALUE, f"{name} already exists")
        else:
            self._entries[name] = _Entry(_make(name, []))
        self._save()

    def remove(self, name: str) -> None:
        """Remove a scheduler, or one store of evict-leader-scheduler ("evict-leader-scheduler-7"). Errors: PdError."""
        head, _, tail = name.rpartition("-")
        evict = self._entries.get(EvictLeader.name)
        if head == EvictLeader.name and tail.isdigit() and evict and isinstance(evict.scheduler, EvictLeader):
            if int(tail) not in evict.scheduler.stores:
                raise PdError(PdErrorKind.INVALID_VALUE, f"{head} does not exist for store {tail}")
            evict.scheduler.stores.discard(StoreId(int(tail)))
            if not evict.scheduler.stores:
                del self._entries[head]
        elif name in self._entries:
            del self._entries[name]
            if name == BalanceHotRegion.name:
                self._view.loads.forget_all()
        else:
            raise _unknown(name, tuple(sorted(self._entries)))
        self._save()

    def pause(self, name: str, delay_s: int, wall_ms: int) -> None:
        """Pause a scheduler, or "all", for ``delay_s`` seconds; 0 resumes. Errors: PdError."""
        if not 0 <= delay_s <= PAUSE_S_MAX:
            raise PdError(PdErrorKind.INVALID_VALUE, f"a pause is 0 to {PAUSE_S_MAX} seconds, not {delay_s}")
        names = sorted(self._entries) if name == "all" else [name]
        for one in names:
            if one not in self._entries:
                raise _unknown(one, tuple(sorted(self._entries)))
            entry = self._entries[one]
            entry.paused_at_ms = wall_ms if delay_s else 0
            entry.resume_at_ms = wall_ms + delay_s * 1000 if delay_s else 0
        self.wake()

    def forget_store(self, store_id: StoreId) -> None:
        """Remove a deleted store from evict-leader-scheduler."""
        if store_id in self.evicted:
            self.remove(f"{EvictLeader.name}-{store_id}")

    def _add_evicted(self, store_id: StoreId | None) -> None:
        store = self._view.store(store_id) if store_id is not None else None
        if store_id is None or store is None:
            raise PdError(PdErrorKind.INVALID_VALUE, f"{EvictLeader.name} needs a store; store {store_id} is not known")
        entry = self._entries.setdefault(EvictLeader.name, _Entry(EvictLeader(set())))
        assert isinstance(entry.scheduler, EvictLeader)
        if store_id in entry.scheduler.stores:
            raise PdError(PdErrorKind.INVALID_VALUE, f"{EvictLeader.name} already exists for store {store_id}")
        entry.scheduler.stores.add(store_id)

    def _save(self) -> None:
        stores = {EvictLeader.name: sorted(int(store_id) for store_id in self.evicted)}
        self._view.settings.set_schedulers({name: stores.get(name, []) for name in sorted(self._entries)})
        self.wake()

    def _view_of(self, name: str, wall_ms: int) -> SchedulerView:
        entry = self._entries[name]
        stores = tuple(sorted(entry.scheduler.stores)) if isinstance(entry.scheduler, EvictLeader) else ()
        paused = entry.resume_at_ms > wall_ms
        status = (
            "paused" if paused else "scheduling" if entry.did_something else "pending" if entry.summary else "normal"
        )
        shown = (entry.paused_at_ms, entry.resume_at_ms) if paused else (0, 0)
        return SchedulerView(name, stores, *shown, status, "" if paused else entry.summary)


def _make(name: str, stores: list[StoreId]) -> Scheduler:
    return BALANCE[name]() if name in BALANCE else EvictLeader(set(stores))


def _unknown(name: str, known: tuple[str, ...]) -> PdError:
    near = difflib.get_close_matches(name, known, 1, 0.4)
    hint = f"did you mean {near[0]}?" if near else "there are " + (", ".join(known) or "none")
    return PdError(PdErrorKind.INVALID_VALUE, f"there is no scheduler {name}; {hint}")
