"""Reduces a failing run to a smaller one that fails in the same way: shorter, with fewer stores, clients and faults.

It tries one change at a time, and keeps it if the run still fails with the same kind of violation. It ends when no
change helps, or after ``TRIES_MAX`` tries. Changes that make a failure easier to understand come first.
"""

import math
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from flaredb.model.errors import ConfigError
from flaredb.sim.options import SCENARIOS, SimOptions
from flaredb.sim.run import Report, run
from flaredb.sim.settings import command, drawn

TRIES_MAX = 100
_WORDS = 5
"""Number of words of a violation's message that identify its kind."""

FAULTS = (
    "power_cut_ms",
    "application_ms",
    "zone_ms",
    "stall_ms",
    "wrong_clock_ms",
    "crash_ms",
    "aimed_crash_ms",
    "pd_crash_ms",
    "pd_copy_ms",
    "pd_transfer_ms",
    "pause_ms",
    "partition_ms",
    "slow_link_ms",
    "sync_failure_ms",
    "disk_full_ms",
    "fill_ms",
    "clock_ms",
    "pressure_ms",
    "new_store_ms",
    "drain_ms",
    "admin_ms",
    "order_ms",
    "merge_ms",
    "split_ms",
)
CLIENTS = (
    "transactional",
    "serializable",
    "table_writers",
    "ranges",
    "expiring",
    "watchers",
    "database_watchers",
    "once",
)
WEATHER = ("loss", "doubling", "reordering", "stragglers")
SHARES = ("scans", "swaps", "deletes", "range_deletes", "batches")


@dataclass(slots=True)
class Shrunk:
    """The smallest run that was found."""

    seed: int
    seconds: int
    settings: tuple[str, ...]
    report: Report
    tries: int = 0

    def options(self) -> SimOptions:
        """The options of this run."""
        return drawn(self.seed, self.seconds, self.settings)

    def command(self) -> str:
        """The command line that repeats this run."""
        return command(self.seed, self.seconds, self.settings)


def kind_of(failure: str) -> str:
    """The kind of a violation: the first words of its message, without names, numbers and keys."""
    plain = re.sub(r"b'[^']*'|b\"[^\"]*\"", "K", failure)
    plain = re.sub(r"\b(s\d+|PD|pd)\b", "NODE", plain)
    plain = re.sub(r"\d+", "N", plain)
    plain = re.sub(r"^((NODE|region N|peer N|leads|[cfr]N\w*) ?)+: ", "", plain)
    return " ".join(plain.split()[:_WORDS])


def shrink(
    found: Report,
    seconds: int,
    settings: tuple[str, ...] = (),
    tries_max: int = TRIES_MAX,
    attempt: Callable[[SimOptions], Report] = run,
    say: Callable[[str], None] = lambda _line: None,
) -> Shrunk:
    """Look for a smaller run than the one that ``found`` reports. Pre: that run failed.

    ``say`` gets a line for every change that is kept.
    """
    assert found.failure, "only a run that failed can be made smaller"
    wanted = kind_of(found.failure)
    best = Shrunk(found.seed, seconds, settings, found)
    helped = True
    while helped and best.tries < tries_max:
        helped = False
        tried: set[tuple[int, tuple[str, ...]]] = set()
        while best.tries < tries_max:
            # Try each change once per round. It may help in the next round, after others were kept.
            candidate = next((each for each in _candidates(best) if each not in tried), None)
            if candidate is None:
                break
            tried.add(candidate)
            smaller = _smaller(best, *candidate)
            if smaller is None:
                continue
            best.tries += 1
            report = attempt(smaller.options())
            if kind_of(report.failure) == wanted:
                smaller.report = report
                smaller.tries = best.tries
                best, helped = smaller, True
                say(f"{report.failure_at()}: {' '.join(candidate[1]) or f'{candidate[0]} s'}")
    return best


def _smaller(best: Shrunk, seconds: int, change: tuple[str, ...]) -> Shrunk | None:
    """The run with the change; None if its options are invalid."""
    kept = (item for item in best.settings if not _same_option(item, change))
    smaller = Shrunk(best.seed, seconds, (*kept, *change), best.report)
    try:
        options = smaller.options()
        options.pd.validate()
    except ConfigError:
        return None
    return smaller


def _same_option(setting: str, change: tuple[str, ...]) -> bool:
    return any(setting.partition("=")[0] == item.partition("=")[0] for item in change)


def _candidates(best: Shrunk) -> Iterator[tuple[int, tuple[str, ...]]]:
    """Smaller runs as (seconds, changed settings), most helpful first. Each reduces some number, so shrinking ends."""
    seconds, options = best.seconds, best.options()
    seen = math.ceil(best.report.fault_seconds)
    for shorter in dict.fromkeys((min(seen, seconds), seconds // 4, seconds // 2, seconds - 5, seconds - 1)):
        if 0 < shorter < seconds:
            yield shorter, ()
    for name in FAULTS:
        if getattr(options.faults, name):
            yield seconds, (f"faults.{name}=0",)
    for name in ("splits_min", "moves_min", *SCENARIOS, "zones"):
        if getattr(options, name):
            yield seconds, (f"{name}=0",)
    for stores in (1, 2, 3, 4):
        if stores < options.stores:
            yield seconds, (f"stores={stores}",)
    for regions in (1, 2, 4):
        if regions < options.regions:
            yield seconds, (f"regions={regions}",)
    for name in CLIENTS:
        if getattr(options.workload, name):
            yield seconds, (f"workload.{name}=0",)
    for name, weight in options.workload.parts.items() if options.workload.applications else ():
        if weight:
            yield seconds, (f"workload.parts.{name}=0",)
    if options.links.bytes_per_s:
        yield seconds, ("links.bytes_per_s=0",)
    for name in WEATHER:
        if getattr(options.weather, name):
            yield seconds, (f"weather.{name}=0",)
    if options.disk.slow:
        yield seconds, ("disk.slow=0",)
    for name in SHARES:
        if getattr(options.workload, name):
            yield seconds, (f"workload.{name}=0",)
    for writers in (1, 2, 3):
        if writers < options.workload.writers:
            yield seconds, (f"workload.writers={writers}",)
    for pinned in (0, 1):
        if pinned < options.workload.pinned:
            yield seconds, (f"workload.pinned={pinned}",)
    for keys in (1, 3):
        if keys < options.workload.hot_keys:
            yield seconds, (f"workload.hot_keys={keys}",)
    if options.workload.hot_share < 1:
        yield seconds, ("workload.hot_share=1",)
    for name, is_on in options.optimisations.items():
        if is_on:
            yield seconds, (f"optimisations.{name}=false",)
