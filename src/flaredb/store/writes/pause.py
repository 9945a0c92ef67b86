"""Pauses all writes of a store for some milliseconds, so that a backup can be of one moment in the whole cluster.

While writes are paused, new ones wait in front of the log, and those in the log are finished: after that the store is
quiet. Reads, elections and membership changes go on. The pause ends by itself, so a backup that is killed does not stop
the cluster.

The backup pauses all stores, waits until each is quiet and has opened a view of its rows, and then resumes the writes.
If every pause lasted until then, no write was answered in between. So the backup has every write that was answered
before the pause, and none that was sent after it.
"""

from flaredb.model.ids import RegionId
from flaredb.model.region import Region
from flaredb.store.hibernation.hibernated import Hibernated
from flaredb.store.state import StoreState
from flaredb.support.lazy_dataclasses import dataclass

PAUSE_MS_MAX = 2_000
"""Longest pause. Clients wait for writes that long anyway."""


@dataclass(frozen=True, slots=True)
class PauseWrites:
    """Pause all writes for ``duration_ms``, unless they are paused already. Answer: True if this call pauses them."""

    duration_ms: int


@dataclass(frozen=True, slots=True)
class CheckPause:
    """Ask how far a pause is. Answer: PauseState."""


@dataclass(frozen=True, slots=True)
class ResumeWrites:
    """Let paused writes go on. Answer: True if they were paused until now."""


PauseCommand = PauseWrites | CheckPause | ResumeWrites


@dataclass(frozen=True, slots=True)
class LedRegion:
    """A region led here, and the last entry applied to its rows."""

    region: Region
    term: int
    index: int


@dataclass(frozen=True, slots=True)
class PauseState:
    """The state of a store whose writes are paused."""

    is_paused: bool
    busy: tuple[RegionId, ...]
    """Regions led here whose log is not applied to its end yet."""

    led: tuple[LedRegion, ...]


def carry_out_pause(store: StoreState, command: PauseCommand) -> bool | PauseState:
    """Carry out a command about the pause."""
    is_paused = store.now_ms < store.delays.paused_until_ms
    if isinstance(command, PauseWrites):
        if not is_paused:
            store.delays.pause(store.now_ms + min(command.duration_ms, PAUSE_MS_MAX))
        return not is_paused
    if isinstance(command, ResumeWrites):
        store.touched.update(store.delays.resume())
        return is_paused
    return _pause_state(store, is_paused)


def _pause_state(store: StoreState, is_paused: bool) -> PauseState:
    busy, led = [], []
    for region_id, peer in store.peers.items():
        if not peer.is_leader:
            continue
        if not isinstance(peer, Hibernated) and (peer.last_index > peer.applied_index or peer.region.merge is not None):
            busy.append(region_id)
        led.append(LedRegion(peer.region, peer.term, peer.applied_index))
    return PauseState(is_paused, tuple(busy), tuple(led))
