"""Known bugs that are inserted one at a time. The simulator must find each within a given number of seeds.

A mutant replaces functions while it is installed. ``shape`` changes the options of its seeds, such as more of the fault
that reveals the bug, so that it is found soon.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import patch

from flaredb.sim.optimisations import OPTIMISATIONS
from flaredb.sim.options import SimOptions, draw_plans
from flaredb.sim.system.network import LinkSpeed

Patches = list[tuple[Any, str, Any]]


@dataclass(frozen=True, slots=True)
class Mutant:
    """One bug."""

    name: str
    patches: Callable[[], Patches]
    """Returns the replacements, as (object, attribute, new value)."""

    seeds: int
    """Number of seeds within which the bug must be found."""

    told: str
    """Part of the violation's message. If several checks can find the bug first, | separates their messages."""

    shape: Callable[[SimOptions], SimOptions] = lambda options: options
    seconds: int = 30
    is_slow: bool = False
    first_seed: int = 0
    """Where the search begins. A seed that finds the bug now saves time; after other changes, it may be a later one."""

    setup: tuple[tuple[Any, str, Any], ...] = ()
    """Patches of the workloads or faults that reveal the bug sooner. The runs without the bug have them too."""

    def options(self, seed: int) -> SimOptions:
        """The options of a seed that looks for this bug. Most optimisations are on, because many bugs are in them."""
        varied = {
            "lease_reads": seed % 4 > 0,
            "hibernation": seed % 5 > 0,
        }
        options = draw_plans(seed, self.seconds, dict.fromkeys(OPTIMISATIONS, True) | varied)
        options.faults.fill_ms, options.disk_spread = 0, 1
        options.workload.continuous_backup, options.workload.table_writers, options.workload.bursts = False, 0, 0
        options.timestamp_proxies, options.admission, options.workload.long_ttls = 0, False, False
        options.raw_bounds, options.listed_spans_ms = False, 0
        options.links, options.sizes = LinkSpeed(), dict.fromkeys(options.sizes, 0)
        return self.shape(replace(options.without_scenarios(), zones=0, replica_reads=False))

    @contextmanager
    def installed(self, with_bug: bool = True) -> Iterator[None]:
        """Insert the bug, or only its setup, for the duration of the context."""
        patches = [patch.object(*where) for where in (*self.setup, *(self.patches() if with_bug else ()))]
        for each in patches:
            each.start()
        try:
            yield
        finally:
            for each in reversed(patches):
                each.stop()
