"""Divides the file descriptors of a process (RLIMIT_NOFILE) between the engine, clients and other stores.

The kernel gives a new descriptor the lowest free number, so the number of a new connection shows how many are in use.
Connections with high numbers are refused. The rest stays free for the engine, which must stop if it cannot open a file.
"""

import resource

from flaredb.support.lazy_dataclasses import dataclass

LIMIT_MAX = 1 << 20
_LOWER_LIMITS = (65_536, 10_240)
"""Tried if the kernel does not accept the hard limit, as on macOS."""

_OTHERS_MAX = 512
"""Reserve for compactions, logs, snapshots and connections to other stores."""


@dataclass(frozen=True, slots=True)
class Descriptors:
    """The limit of a process, and its shares."""

    limit: int
    engine: int
    """Table files that the engine may hold open."""

    clients_below: int
    """A client's connection is refused if its descriptor is not below this number."""

    stores_below: int
    """The same for connections of other stores. It is higher, so that they are accepted when clients are refused."""


def share_descriptors(engine_files_wanted: int, limit: int | None = None) -> Descriptors:
    """Divide ``limit``, by default the current soft limit.

    The engine gets ``engine_files_wanted``, but at most half; -1 is that half.
    """
    if limit is None:
        soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        limit = LIMIT_MAX if soft == resource.RLIM_INFINITY else min(soft, LIMIT_MAX)
    engine = limit // 2 if engine_files_wanted < 0 else min(engine_files_wanted, limit // 2)
    others = min(_OTHERS_MAX, limit // 8)
    return Descriptors(limit, engine, limit - engine - others, limit - engine - others // 2)


def highest_descriptor_limit() -> int:
    """The limit that ``raise_descriptor_limit`` aims at."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return LIMIT_MAX if hard == resource.RLIM_INFINITY else min(hard, LIMIT_MAX)


def raise_descriptor_limit() -> None:
    """Raise the soft limit to the hard one. Most systems set it to 1,024, for programs that use select()."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = highest_descriptor_limit()
    for wanted in (highest, *_LOWER_LIMITS):
        if soft == resource.RLIM_INFINITY or soft >= wanted:
            return
        if wanted <= highest:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            except ValueError, OSError:
                continue
            return
