"""Keeps the addresses of PD in the directory of a grown cluster up to date, while its members are replaced."""

import time
from contextlib import suppress
from pathlib import Path

from flaredb.client.directory import layout
from flaredb.client.directory.use import Directory
from flaredb.local.waiting import pause
from flaredb.model.errors import ConfigError
from flaredb.server.store.pd_members import members_in
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable

POLL_S, ASK_S = 1.0, 30.0
ADDRESSES_MIN = 3
"""While PD has fewer members, earlier addresses are kept too: the first nodes may not all have joined yet."""


def current_members(root: Path) -> tuple[str, ...]:
    """The addresses of PD's members; none if PD does not answer at any that the directory or its stores know."""
    directory = Directory(str(root), create=False)
    known = directory.cluster
    directory.cluster = tuple(dict.fromkeys((*known, *members_in(root / layout.STORE))))
    with suppress(PdUnreachable, PdRefused):
        found = [member.address for member in Pd(directory.url).health() if member.address]
        ordered = sorted({*found, *known}, key=lambda address: (address not in found, address))
        return tuple(ordered[: max(len(found), ADDRESSES_MIN)])
    return ()


def follow_members(root: Path) -> None:
    """Keep the members in the marker, for ever. Pre: this process runs the nodes, so no other writes the marker.

    PD is asked when the stores have seen a change, and every ASK_S, because a drained machine may have no stores.
    """
    seen, due_s = None, 0.0
    while True:
        with suppress(OSError, ConfigError):  # the disk may be full, or a certificate half renewed
            of_stores = members_in(root / layout.STORE)
            if (of_stores != seen or time.monotonic() > due_s) and (members := current_members(root)):
                if set(members) != set((marker := layout.read_marker(root)).cluster):
                    layout.write_marker(root, members, marker.nodes)
                seen, due_s = of_stores, time.monotonic() + ASK_S
        pause(POLL_S)
