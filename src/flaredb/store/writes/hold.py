"""Holds all writes of a store for some milliseconds, so that a backup can be of one moment in the whole cluster.

While writes are held, new ones wait in front of the log, and those in the log are finished: after that the store is
quiet. Reads, elections and membership changes go on. The hold ends by itself, so a backup that is killed does not stop
the cluster.

The backup holds all stores, waits until each is quiet and has opened a view of its rows, and then releases the writes.
If every hold lasted until then, no write was answered in between. So the backup has every write that was answered
before the hold, and none that was sent after it.
"""

from __future__ import annotations

from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.state import StoreState
from flaredb.support.lazy_dataclasses import dataclass

HOLD_MS_MAX = 2_000
"""Longest hold. Clients wait for writes that long anyway."""


@dataclass(frozen=True, slots=True)
class HoldWrites:
    """Hold all writes for ``duration_ms``, unless they are held already. Answer: True if this call holds them."""

    duration_ms: int


@dataclass(frozen=True, slots=True)
class CheckHold:
    """Ask how far a hold is. Answer: HoldState."""


@dataclass(frozen=True, slots=True)
class ReleaseWrites:
    """Let held writes go on. Answer: True if they were held until now."""


HoldCommand = HoldWrites | CheckHold | ReleaseWrites


@dataclass(frozen=True, slots=True)
class LedRegion:
    """A region led here, and the last entry applied to its rows."""

    region: Region
    term: int
    index: int


@dataclass(frozen=True, slots=True)
class HoldState:
    """The state of a store whose writes are held."""

    is_held: bool
    busy: tuple[RegionId, ...]
    """Regions led here whose log is not applied to its end yet."""

    led: tuple[LedRegion, ...]


def carry_out_hold(store: StoreState, command: HoldCommand) -> bool | HoldState:
    """Carry out a command about the hold."""
    is_held = store.now_ms < store.delays.held_until_ms
    if isinstance(command, HoldWrites):
        if not is_held:
            store.delays.hold(store.now_ms + min(command.duration_ms, HOLD_MS_MAX))
        return not is_held
    if isinstance(command, ReleaseWrites):
        store.touched.update(store.delays.release())
        return is_held
    return _hold_state(store, is_held)


def _hold_state(store: StoreState, is_held: bool) -> HoldState:
    busy, led = [], []
    for region_id, peer in store.peers.items():
        if not peer.is_leader:
            continue
        if not isinstance(peer, Hibernated) and (peer.last_index > peer.applied_index or peer.region.merge is not None):
            busy.append(region_id)
        led.append(LedRegion(peer.region, peer.term, peer.applied_index))
    return HoldState(is_held, tuple(busy), tuple(led))
