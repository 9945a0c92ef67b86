"""Warnings about disks that fill, each with its next step. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from flaredb.model.cluster import SpaceState
from flaredb.status.facts import ClusterFacts, PdMemberFacts, StoreFacts
from flaredb.status.machines import by_disk, named_stores
from flaredb.status.words import listed

LOW_SPACE = 0.10
"""A disk with less left is named whatever PD says."""

MAKE_ROOM_FOR_PD = "make room there, because a member stops working once its reserved space is used up"


_WORST_FIRST = (SpaceState.BLOCKED, SpaceState.MOVING, SpaceState.LOW)


def space_notes(facts: ClusterFacts, can_drain: bool) -> Iterator[str]:
    """A warning for each disk that fills. A full one counts as a stall instead."""
    for disk in by_disk(at for at in facts.stores if at.capacity_bytes and not (at.is_full and at.regions)):
        if short := [at for at in disk if at.space or at.available_bytes < LOW_SPACE * at.capacity_bytes]:
            worst = next((store for state in _WORST_FIRST for store in short if store.space == state), short[0])
            yield _space_note(worst, named_stores(facts, (store.id for store in short)), len(disk) > 1, can_drain)


def _space_note(store: StoreFacts, who: str, is_shared: bool, can_drain: bool) -> str:
    has = f"The disk of {who} has {100 * store.available_bytes / store.capacity_bytes:.0f} % left"
    more = "add a machine" if is_shared else "add a store"
    add = f"{more} in zone {store.zone}" if store.zone else more
    if store.space == SpaceState.MOVING:
        return f"{has}, so PD moves replicas to other stores: check whether something else fills it."
    if store.space == SpaceState.BLOCKED:
        return f"{has}, and PD cannot move its replicas elsewhere: make room there, delete data, or {add}."
    if store.space == SpaceState.LOW:
        return f"{has}, so it gets no more replicas: make room there, or {add}."
    return f"{has}: make room there, or {'drain the store' if can_drain and not is_shared else more}."


def full_members(members: Iterable[PdMemberFacts]) -> str:
    """Which members of PD have full disks, as a sentence without its full stop; "" if none has."""
    names = sorted(member.name for member in members if member.is_full and member.is_well)
    if len(names) > 1:
        return f"The disks of PD's members {listed(names)} are full or nearly so"
    return f"The disk of PD's member {names[0]} is full or nearly so" if names else ""


def held_versions_note(holders: Sequence[str]) -> str:
    """Why deletes free no space; "" if nothing holds garbage collection back."""
    if not holders:
        return ""
    return (
        f"Data deleted from the database keeps its space while {holders[0]} needs old versions: close long "
        "snapshots and transactions, and unread watches, or let the backup finish."
    )
