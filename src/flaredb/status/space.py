"""Warnings about disks that fill, each with its next step. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from flaredb.model.cluster import SpaceState
from flaredb.status.facts import PdMemberFacts, StoreFacts
from flaredb.status.words import listed

LOW_SPACE = 0.10
"""A disk with less left is named whatever PD says: that of FlareDB 0.3 says nothing."""

MAKE_ROOM_FOR_PD = "make room there, because a member stops working once its reserved space is used up"


def space_note(store: StoreFacts, can_drain: bool) -> str:
    """The warning about a store's disk; "" if there is none, or if it is full and so counts as a stall."""
    if not store.capacity_bytes or (store.is_full and store.regions):
        return ""
    left = store.available_bytes / store.capacity_bytes
    has = f"The disk of store {store.id} has {100 * left:.0f} % left"
    add = f"add a store in zone {store.zone}" if store.zone else "add a store"
    if store.space == SpaceState.MOVING:
        return f"{has}, so PD moves replicas to other stores: check whether something else fills it."
    if store.space == SpaceState.BLOCKED:
        return f"{has}, and PD cannot move its replicas elsewhere: make room there, delete data, or {add}."
    if store.space == SpaceState.LOW:
        return f"{has}, so it gets no more replicas: make room there, or {add}."
    other_way = "drain the store" if can_drain else "add a store"
    return f"{has}: make room there, or {other_way}." if left < LOW_SPACE else ""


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
