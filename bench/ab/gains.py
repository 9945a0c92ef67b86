"""Gives each optimisation the workload that it is meant for, and the figures that show its gain and its cost."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cache, partial
from typing import NamedTuple

from bench.ab import timed
from bench.ab.real_workloads import new_replica
from bench.ab.timed_calls import LOADS
from bench.ab.virtual import Figures
from bench.ab.workloads import (
    Off,
    calls,
    deleted_keys,
    get,
    increment,
    put,
    splits,
    transfer,
)


class Workload(NamedTuple):
    """``run`` takes the optimisations that are off, and a seed."""

    title: str
    run: Callable[[Off, int], Figures]


PUTS = Workload("puts", partial(calls, put))
GETS = Workload("gets", partial(calls, get))
BUSY = Workload("puts, 32 clients", partial(calls, put, clients=32, total=640))
SPREAD = Workload("50 puts/s over 50 regions", partial(calls, put, regions=50, pause_ms=18))
QUIET = Workload("a put every 2 s, 50 regions", partial(calls, put, regions=50, pause_ms=2_000, total=8))
SLOW_DISK = Workload("puts, the leader's syncs take 10 ms", partial(calls, put, leader_sync_ms=10))
COUNTER = Workload("increments of one key, 8 clients", partial(calls, increment, clients=8))
NEAR = Workload("transfers", partial(calls, transfer, total=100))
ACROSS = Workload("transfers, 4 regions", partial(calls, transfer, total=100, regions=4))
OVERLAPPING = Workload("transfers, 4 regions, 8 clients", partial(calls, transfer, regions=4, clients=8))
_contended = partial(calls, transfer, keys=10, regions=4)
CONTENDED = Workload("transfers among 10 accounts in 4 regions, 8 clients", partial(_contended, clients=8))
TASKS = Workload("transfers among 10 accounts in 4 regions, 8 tasks of one client", partial(_contended, tasks=8))
SCANS = Workload("10 scans past 5,000 deleted keys", deleted_keys)

GAINS: dict[str, tuple[Workload, str]] = {
    "steady_proposals": (PUTS, "calls"),
    "steady_appends": (PUTS, "calls"),
    "steady_readys": (PUTS, "calls"),
    "log_cache": (OVERLAPPING, "engine reads"),
    "steady_heartbeats": (SPREAD, "calls"),
    "steady_responses": (SPREAD, "calls"),
    "hibernation": (QUIET, "calls, ms"),
    "unsynced_apply": (SLOW_DISK, "ms"),
    "early_messages": (Workload("puts and gets while regions split", splits), "longest ms"),
    "shared_entries": (BUSY, "entries, calls"),
    "delayed_writes": (BUSY, "entries, calls, ms"),
    "lease_reads": (GETS, "ms, calls"),
    "single_gets": (GETS, "requests, ms"),
    "lone_gets": (GETS, "calls"),
    "conditional_writes": (COUNTER, "requests, ms"),
    "one_phase_commit": (NEAR, "requests, calls"),
    "async_commit": (ACROSS, "ms"),
    "riding_commits": (OVERLAPPING, "entries, calls, ms"),
    "write_lock_waits": (CONTENDED, "requests, ms"),
    "read_lock_waits": (CONTENDED, "requests, ms"),
    "local_latches": (TASKS, "requests, ms"),
    "sparse_ranges": (SCANS, "engine reads"),
    "bulk_loads": (Workload("a new replica of 100 MB", new_replica), "MB written, CPU ms"),
}
"""The first figure is the one that the optimisation must lower."""

TIMED: dict[str, list[tuple[str, int]]] = {
    "hot_keys": [("increments", 0)],
    "leader_timestamps": [("puts", 0), ("puts", 2), ("increments", 0)],
    "lone_gets": [("gets", 0)],
    "read_ahead": [("wide_scans", 0), ("scans", 0), ("scans", 2), ("scans", 20)],
    "parallel_regions": [("wide_scans", 0), ("wide_scans", 2)],
    "read_cache": [("wide_orders", 0)],
    "prefetched_keys": [("orders", 0), ("orders", 2)],
    "lists": [("feeds", 0)],
    "read_leases": [("inserts", 0)],
    "outcome_cache": [("locked_gets", 20)],
}
"""Those that are timed on real processes: names in LOADS, each with the delay of the client's link in milliseconds."""


def timed_table(groups: Sequence[tuple[str, ...]], seed: int, rounds: int) -> Iterator[dict[str, str]]:
    """Like ``table``, for TIMED."""
    for group in groups:
        for load, delay_ms in dict.fromkeys(case for name in group for case in TIMED.get(name, ())):
            on, off = timed.measure(load, group, delay_ms, seed, rounds)
            row = {"name": f"`{','.join(group)}`", "workload": LOADS[load].title, "delay, ms": str(delay_ms)}
            for side, runs in ("on", on), ("off", off):
                row[side] = " / ".join(map(_number, timed.rate_and_latency(runs)))
            yield row | {"speed-up": "{:.2f} ({:.2f} to {:.2f})".format(*timed.speed_up(on, off))}


def table(groups: Sequence[tuple[str, ...]], seed: int) -> Iterator[dict[str, str]]:
    """Measure row by row. The optimisations of a group are off together, in the workload of each."""
    measure = cache(lambda workload, off: workload.run(off, seed))
    for group in groups:
        for workload, figures in dict.fromkeys(GAINS[name] for name in group if name in GAINS):
            names = figures.split(", ")
            row = {"name": f"`{','.join(group)}`", "workload": workload.title, "measure": " / ".join(names)}
            for side, off in ("on", ()), ("off", group):
                row[side] = " / ".join(_number(measure(workload, off)[name]) for name in names)
            yield row


def _number(value: float) -> str:
    return f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"
