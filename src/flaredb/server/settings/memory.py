"""How much memory this process may take: that of the machine, or less if a control group says so."""

import logging
import os
from collections.abc import Iterator
from pathlib import Path

from flaredb.model.errors import ConfigError
from flaredb.model.limits import MIB
from flaredb.model.units import format_size
from flaredb.server.cgroups import cgroup_directories, read_text

BUDGET_BYTES_MIN = 256 * MIB
"""A store cannot work with less."""

log = logging.getLogger(__name__)


def budget_of_each(limit_bytes: int, stores: int) -> int:
    """The share of one of several stores in memory-usage-limit; 0: in the default.

    Errors: ConfigError if a limit is set that is too small for them.
    """
    if 0 < limit_bytes < stores * BUDGET_BYTES_MIN:
        raise ConfigError(
            f"memory-usage-limit = {format_size(limit_bytes)} must be at least "
            f"{format_size(stores * BUDGET_BYTES_MIN)}: each store needs {format_size(BUDGET_BYTES_MIN)}"
        )
    return max((limit_bytes or default_budget_bytes()) // stores // MIB * MIB, BUDGET_BYTES_MIN)


def warn_of_excess(limit_bytes: int) -> None:
    """Log it if memory-usage-limit is more than there is. All goes well at first, until the caches have filled."""
    most_bytes = min([_machine_bytes(), *cgroup_limits_bytes()])
    if limit_bytes > most_bytes:
        log.warning(
            "memory-usage-limit = %s is more than the %s of this machine or container: a store may be killed when "
            "its caches fill",
            format_size(limit_bytes),
            format_size(most_bytes // MIB * MIB),
        )


def default_budget_bytes(root: Path = Path("/")) -> int:
    """A quarter of the machine's memory, at most half of a control group's limit.

    The rest is for the page cache, which holds the compressed files, and on a machine also for other programs.
    """
    budget_bytes = min([_machine_bytes() // 4, *(limit // 2 for limit in cgroup_limits_bytes(root))])
    return max(budget_bytes // MIB * MIB, BUDGET_BYTES_MIN)


def cgroup_limits_bytes(root: Path = Path("/")) -> Iterator[int]:
    """The memory limits of this process's control group and of those above it."""
    for directory in cgroup_directories("memory", root):
        names = ("memory.limit_in_bytes", "memory.max", "memory.high")
        texts = (read_text(directory / name).strip() for name in names)
        yield from (int(text) for text in texts if text.isdecimal())


def _machine_bytes() -> int:
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
