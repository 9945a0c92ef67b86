"""Known bugs of clocks and garbage collection, inserted as mutant.py does it."""

from dataclasses import replace

from msgspec import structs

from flaredb.client.core.txn import operations
from flaredb.model.timestamp_batches import TimestampBatches
from flaredb.pd.cluster.gc import GcSafePoints
from flaredb.pd.cluster.timekeeping import Timekeeper
from flaredb.pd.cluster.tso import TimestampOracle
from flaredb.sim.application.locks import Locks
from flaredb.sim.options import Workload
from flaredb.sim.system.network import Weather
from flaredb.store.expiry.timekeeping import Timekeeping

from .mutant import Mutant
from .shapes import application, only_calls, with_expiry, with_faults

WRONG_CLOCKS = with_expiry(with_faults(wrong_clock_ms=500, order_ms=0))


def calm_gc(life_ms):
    def shape(options):
        options = with_faults(wrong_clock_ms=500, order_ms=0)(options)
        schedule = structs.replace(options.pd.schedule, gc_life_time_ms=life_ms)
        return replace(
            options,
            workload=Workload(writers=1, pinned=0, think_ms=500, transactional=1, collects_garbage=True),
            pd=replace(options.pd, schedule=schedule),
            weather=Weather(),
            disk=type(options.disk)(),
        )

    return shape


QUICK_GC = calm_gc(1_000)


def _proxy_fetches_early():
    """It asks for one timestamp more than it needs, for whoever comes while the request is under way."""
    begin, finish = TimestampBatches.begin, TimestampBatches.finish

    def begin_with_one_more(self):
        callers = begin(self)
        self.count += 1
        return callers

    def finish_for_one_more(self, last_ts):
        self._asked, self.waiting = self._asked + self.waiting[:1], self.waiting[1:]
        finish(self, last_ts)

    return [(TimestampBatches, "begin", begin_with_one_more), (TimestampBatches, "finish", finish_for_one_more)]


def _with_proxies(options):
    load = Workload(writers=1, once=0, pinned=0, think_ms=5, transactional=8, accounts=20)
    return replace(
        with_faults()(options),
        timestamp_proxies=3,
        workload=load,
        weather=Weather(retransmissions=0.1, retransmission_us_max=20_000),
    )


def _store_trusts_its_clock():
    true = Timekeeping.settle
    return [(Timekeeping, "settle", lambda self, *step: true(self, *step) + self.clock.own_error_ms)]


def _pd_trusts_its_clock():
    true = Timekeeper.advance

    def advance(self, now_ms, wall_ms):
        true(self, now_ms, wall_ms)
        self.time_ms = wall_ms

    return [(Timekeeper, "advance", advance)]


def _idle_snapshot_has_no_barrier():
    return [(operations, "keep_alive", lambda *_: ())]


def _pd_overrules_client():
    return [(GcSafePoints, "_leave_to_client", lambda *_: None)]


LEASES = application("locks", {"pd_crash_ms": 4_000, "pd_transfer_ms": 1_000}, pd_members=3, wall_skew_ms=0)
EXPIRIES = only_calls(Locks, "take_lease", "read_leases")


def _leader_leaps_to_the_bound():
    return [(TimestampOracle, "wait_ms", 0)]


def _time_stands_still_without_a_leader():
    true = TimestampOracle.advance

    def advance(self, now_ms, wall_ms, is_confirmed):
        lost_ms = vars(self).setdefault("lost_ms", max(0, wall_ms - self.physical_ms) if self.physical_ms else 0)
        true(self, now_ms, wall_ms - lost_ms, is_confirmed)

    return [(TimestampOracle, "advance", advance)]


CLOCK_MUTANTS = (
    Mutant(
        "a new leader leaps to the bound",
        _leader_leaps_to_the_bound,
        10,
        "in true time",
        LEASES,
        10,
        setup=EXPIRIES,
    ),
    Mutant(
        "no time passes while PD is down",
        _time_stands_still_without_a_leader,
        10,
        "in true time",
        application("locks", {"pd_crash_ms": 1_500, "restart_ms_max": 2_000}, wall_skew_ms=0),
        10,
        setup=EXPIRIES,
    ),
    Mutant(
        "expiry by the leader's clock",
        _store_trusts_its_clock,
        10,
        "judges expiry",
        WRONG_CLOCKS,
        seconds=8,
        first_seed=2,
    ),
    Mutant("timestamps by PD's clock", _pd_trusts_its_clock, 25, "ms ahead", QUICK_GC, seconds=8),
    Mutant(
        "an idle snapshot without a barrier", _idle_snapshot_has_no_barrier, 10, "open snapshot", calm_gc(4_000), 16
    ),
    Mutant(
        "a timestamp fetched before it is asked for",
        _proxy_fetches_early,
        10,
        "received before",
        _with_proxies,
        5,
        first_seed=2,
    ),
    Mutant("PD overrules a client's GC", _pd_overrules_client, 5, "garbage itself", QUICK_GC, seconds=10),
)
