"""Gives each optimisation the workloads that it is meant for, and measures what it gains there."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from bench.ab import timed
from bench.ab.timed_calls import LOADS

GAINS: dict[str, list[tuple[str, int]]] = {
    "steady_proposals": [("wide_puts", 0)],
    "steady_appends": [("wide_puts", 0)],
    "steady_readys": [("wide_puts", 0)],
    "leader_timestamps": [("puts", 2)],
    "steady_responses": [("many_puts", 0)],
    "hibernation": [("quiet_puts", 0)],
    "unsynced_apply": [("slow_disk", 0)],
    "shared_entries": [("busy_puts", 0)],
    "delayed_writes": [("mixed", 0)],
    "early_messages": [("splits", 0)],
    "bulk_loads": [("moves", 0)],
    "lease_reads": [("gets", 0)],
    "single_gets": [("gets", 0)],
    "lone_gets": [("gets", 0)],
    "conditional_writes": [("increments", 0)],
    "hot_keys": [("increments", 0)],
    "one_phase_commit": [("transfers", 0)],
    "async_commit": [("wide_transfers", 2)],
    "riding_commits": [("synced_transfers", 0)],
    "log_cache": [("busy_puts", 0)],
    "write_lock_waits": [("contended", 0)],
    "read_lock_waits": [("audits", 0)],
    "local_latches": [("contended_threads", 0)],
    "outcome_cache": [("locked_gets", 20)],
    "sparse_ranges": [("first_keys", 0)],
    "read_ahead": [("wide_scans", 2)],
    "parallel_regions": [("wide_scans", 2)],
    "read_cache": [("orders", 2)],
    "prefetched_keys": [("changes", 2)],
    "lists": [("feeds", 0)],
    "read_leases": [("inserts", 0)],
}
"""Names in LOADS, each with the milliseconds that are added to the client's round trips."""


def table(groups: Sequence[timed.Off], seed: int, rounds: int | None) -> Iterator[dict[str, str]]:
    """The optimisations of a group are off together. Groups with the same workload share the side that has all on."""
    cases: dict[tuple[str, int], dict[timed.Off, None]] = defaultdict(dict)
    for group in groups:
        for name in group:
            for case in GAINS[name]:
                cases[case][group] = None
    for (load, delay_ms), its_groups in cases.items():
        on, *others = timed.measure(load, [(), *its_groups], delay_ms, seed, rounds or LOADS[load].rounds)
        for group, off in zip(its_groups, others, strict=True):
            row = {"name": f"`{','.join(group)}`", "workload": title(load, delay_ms)}
            for column, figure in ("time", "seconds"), ("servers' CPU time", "cpu_s"):
                row[column] = "{:.2f} ({:.2f}\N{EN DASH}{:.2f})".format(*timed.ratio(off, on, figure))
            yield row


def title(load: str, delay_ms: int) -> str:
    """The workload, as the table names it."""
    return LOADS[load].title + (f", {delay_ms} ms away" if delay_ms else "")
