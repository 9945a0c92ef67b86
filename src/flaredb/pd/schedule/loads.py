"""What PD remembers of the stores' CPU loads, and of what it has done about them. None of it is saved."""

from __future__ import annotations

from collections.abc import Callable

from flaredb.lazy_dataclasses import dataclass
from flaredb.model.cpu_load import WINDOW_MS, CpuLoad
from flaredb.model.ids import RegionId, StoreId
from flaredb.model.region import PeerRole, Region

ALL_HEARD_MS = 11_000
"""Within this time every store sends a heartbeat."""

BUSY_SHARE = 0.15
"""A region is busy if it takes this share of the CPU time that its store can get. Two others fit into one core, with a
wide margin. While a store is saturated, any load counts, because a merge would undo the spread."""

PLACED_MS = 120_000
"""Balance leaves a region that was placed by load alone for this long after its last load: two of its heartbeats."""

RETURN_MS = 10 * 60_000
"""A region does not move back within this time, in case the estimate of its load was too low."""

STUCK_MS = 35_000
"""Longer than from one step of a spread to the next."""

REPEATED_MS = 2 * 60 * 60_000
"""A split repeats an earlier one if that was in the same range within this time."""

CALM_MS_MIN = 15_000
"""Longer than from one heartbeat of a store to the next."""

CALM_MS_MAX = 60 * 60_000
CALM_FACTOR = 4
"""Each repeated split multiplies the time without load before a merge, up to CALM_MS_MAX."""

UNDONE_MS = 10 * 60_000
"""A range is not split for this long after a split of it was undone. Repeated splits multiply it as the calm time."""

SPLITS_MAX = 1_024
MOVE_PLAN_MS = 30_000
"""A move that has not begun this long after its split was ordered is planned anew, from newer reports."""


@dataclass(slots=True)
class Move:
    """Where a region, or a part of one, is to be."""

    wanted: dict[StoreId, PeerRole]
    leader: StoreId


@dataclass(frozen=True, slots=True)
class LoadSplit:
    """A split by load that PD has ordered."""

    at_ms: int
    repeats: int
    reason: str
    undone_ms: int | None = None
    """When PD found that it had lowered throughput."""

    stores: int = 0
    """How many reported their load then. With more of them, the split may help."""

    keys_per_s_min: float = 0.0
    """If the merged region serves less while its store is saturated, the split has helped after all."""


@dataclass(slots=True)
class Trial:
    """A split by load of which PD does not know yet whether it has lowered throughput."""

    whole: Region
    keys_per_s: float
    """What the whole region served."""

    moves_left: bool
    parts_keys_per_s: float = 0.0
    low_since_ms: int | None = None
    is_promising: bool = False
    """The parts serve less than the whole did, but would serve far more if they were spread over all stores."""


def calm_time_ms(interval_ms: int, repeats: int) -> int:
    """For how long neither of two regions must have been busy before they merge, by split-merge-interval."""
    least_ms = max(interval_ms, CALM_MS_MIN)
    return max(least_ms, min(least_ms * int(CALM_FACTOR**repeats), CALM_MS_MAX))


class Loads:
    """Bounds: an entry for each store and region at most, and SPLITS_MAX splits."""

    def __init__(self) -> None:
        self.splits: dict[bytes, LoadSplit] = {}
        """By their key, the oldest first."""

        self.moves: dict[bytes, tuple[bool, Move]] = {}
        """By the key of a split that is under way: whether the left part moves afterwards, and where."""

        self.trials: dict[bytes, Trial] = {}
        """By the key of the split. A range has one at most."""

        self._changes: dict[RegionId, set[StoreId]] = {}
        """Regions that are being changed, and the stores whose load that changes."""

        self._last_change_ms: int | None = None
        self._changed_ms: dict[StoreId, int] = {}
        self._saturated_ms: dict[StoreId, int] = {}
        self._busy_ms: dict[RegionId, int] = {}
        self._placed_ms: dict[RegionId, int] = {}
        self._led: dict[RegionId, tuple[StoreId, int]] = {}
        """The store that a region's leader has left last, and when."""

        self._left: dict[RegionId, dict[StoreId, tuple[int, int]]] = {}
        """When a region's replicas have left stores, and its version then."""

    def report(self, store_id: StoreId, cpu: CpuLoad | None, now_ms: int) -> None:
        """Take a store's heartbeat."""
        for key in list(self.moves):
            if key not in self.splits or now_ms - self.splits[key].at_ms >= MOVE_PLAN_MS:
                del self.moves[key]
        if cpu is None or not cpu.is_saturated:
            self._saturated_ms.pop(store_id, None)
        else:
            self._saturated_ms.setdefault(store_id, now_ms)
        if cpu is None:
            return
        for region in cpu.regions:
            if region.load >= BUSY_SHARE * cpu.load_max or self._saturated_ms:
                self._busy_ms[region.region_id] = now_ms
            if self._is_placed(region.region_id, now_ms):
                self._placed_ms[region.region_id] = now_ms

    def forget(self, region_id: RegionId) -> None:
        """Remove a region, which may be unknown."""
        self._busy_ms.pop(region_id, None)
        self._placed_ms.pop(region_id, None)
        self._led.pop(region_id, None)
        self._left.pop(region_id, None)

    def saturated(self, now_ms: int) -> list[StoreId]:
        """The stores that are still saturated after all stores have reported their share of the present load."""
        return [
            store_id
            for store_id, since_ms in self._saturated_ms.items()
            if now_ms >= max(since_ms, self.settled_ms(store_id)) + ALL_HEARD_MS
        ]

    def settled_ms(self, store_id: StoreId) -> int:
        """The store's reports before this time count work that has been moved since."""
        return self._changed_ms[store_id] + WINDOW_MS if store_id in self._changed_ms else 0

    def is_calm(self, region_id: RegionId, now_ms: int, for_ms: int) -> bool:
        """True if the region has not been busy for that long."""
        return region_id not in self._busy_ms or now_ms - self._busy_ms[region_id] >= for_ms

    def is_placed(self, region: Region, now_ms: int) -> bool:
        """True if the region is where it is because of its load, which it still has."""
        return self._is_placed(region.id, now_ms) or region.start_key in self.moves or region.end_key in self.moves

    def _is_placed(self, region_id: RegionId, now_ms: int) -> bool:
        return region_id in self._placed_ms and now_ms - self._placed_ms[region_id] < PLACED_MS

    def is_saturated(self, store_id: StoreId) -> bool:
        """True if the store's last report says so."""
        return store_id in self._saturated_ms

    @property
    def is_changing(self) -> bool:
        """True while regions are moved or split by load."""
        return bool(self._changes)

    def has_led(self, region_id: RegionId, store_id: StoreId, now_ms: int) -> bool:
        """True if the region's leader was moved off that store lately."""
        led = self._led.get(region_id)
        return led is not None and led[0] == store_id and now_ms - led[1] < RETURN_MS

    def has_left(self, region: Region, store_id: StoreId, now_ms: int) -> bool:
        """True if the region was moved off that store lately. A part of it may return once nothing else moves."""
        left_ms, version = self._left.get(region.id, {}).get(store_id, (-RETURN_MS, 0))
        return now_ms - left_ms < RETURN_MS and (version == region.epoch.version or self.has_changed(STUCK_MS, now_ms))

    def has_changed(self, within_ms: int, now_ms: int) -> bool:
        """True if a move or split by load has run within that time."""
        return self._last_change_ms is not None and now_ms - self._last_change_ms < within_ms

    def note_parts(self, new_id: RegionId, region_id: RegionId) -> None:
        """Note that a region was split off another."""
        self._left[new_id] = dict(self._left.get(region_id, {}))

    def note_move(self, region: Region, leader: StoreId, move: Move, now_ms: int) -> None:
        """Note which stores the region leaves. ``leader`` leads it now."""
        if move.leader != leader:
            self._led[region.id] = leader, now_ms
        left = (peer.store_id for peer in region.peers if peer.store_id not in move.wanted)
        self._left.setdefault(region.id, {}).update(dict.fromkeys(left, (now_ms, region.epoch.version)))

    def split_refusal(self, region: Region, keys_per_s: float, stores: int, now_ms: int) -> str:
        """Why earlier splits keep the region from being split now that so many stores report; "" if they do not."""
        if any(key in self.trials and not self.trials[key].is_promising for key in (region.start_key, region.end_key)):
            return "it is not known yet whether its last split has helped"
        for key, split in self.splits.items():
            if split.undone_ms is None or stores > split.stores or 0 < keys_per_s < split.keys_per_s_min:
                continue
            if key != region.start_key and region.contains(key):
                left_s = (split.undone_ms + calm_time_ms(UNDONE_MS, split.repeats) - now_ms) // 1000
                if left_s > 0:
                    return f"its last split lowered throughput and was undone; the next may follow in {left_s} s"
        return ""

    def note_change(self, region: Region, move: Move, now_ms: int) -> None:
        """Note that an operator for the region begins, which leads to ``move``."""
        self._busy_ms[region.id] = self._placed_ms[region.id] = now_ms
        self._changes[region.id] = {*move.wanted, *(peer.store_id for peer in region.peers)}
        self._changed_ms.update(dict.fromkeys(self._changes[region.id], now_ms))

    def note_split(self, region: Region, key: bytes, reason: str, now_ms: int) -> None:
        """Note that the region is to be split at ``key``."""
        undone = [self.splits.pop(at) for at in list(self.splits) if at != region.start_key and region.contains(at)]
        repeats = max((split.repeats + 1 for split in undone if now_ms - split.at_ms < REPEATED_MS), default=0)
        self.splits[key] = LoadSplit(now_ms, repeats, reason)
        if len(self.splits) > SPLITS_MAX:
            del self.splits[next(iter(self.splits))]

    def follow_changes(self, is_running: Callable[[RegionId], bool], now_ms: int) -> None:
        """Look which operators still run. A change counts as having lasted until the first look after its end."""
        for region_id, stores in list(self._changes.items()):
            self._changed_ms.update(dict.fromkeys(stores, now_ms))
            self._last_change_ms = now_ms
            if not is_running(region_id):
                del self._changes[region_id]
