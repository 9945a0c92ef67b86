"""Keeps the addresses of PD in the directory of a grown cluster up to date, while its members are replaced."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from flaredb.client.directory import layout
from flaredb.client.directory.use import Directory
from flaredb.server.store.pd_members import members_in
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable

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


def update_marker(root: Path) -> None:
    """Save the members in the marker if they have changed. Pre: this process runs the nodes. Errors: OSError."""
    marker, members = layout.read_marker(root), current_members(root)
    if members and set(members) != set(marker.cluster):
        layout.write_marker(root, members, marker.nodes)
