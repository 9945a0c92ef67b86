"""The part of the tour that moves regions: it adds a store, removes another, and verifies that the data is the same."""

import time
from collections.abc import Callable
from dataclasses import dataclass

from flaredb.cli.tour.state import Tour
from flaredb.local.cluster import StoreProcess
from flaredb.local.plan import next_ports
from flaredb.local.ports import PortPicker
from flaredb.local.probe import ProbeFailed, RangeChecksum, RegionView, asked_again
from flaredb.local.waiting import pause
from flaredb.model.errors import FlareDBError
from flaredb.model.notation import readable_key
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable

MOVE_DEADLINE_S = 60.0


class MovesFailed(FlareDBError):
    """A move did not end in time, or changed data; the message names it."""


@dataclass(frozen=True, slots=True)
class Fingerprint:
    """The checksum of a region's range before any move."""

    start_key: bytes
    end_key: bytes
    checksum: RangeChecksum


def move_regions(tour: Tour) -> None:
    """Add a store, drain another, and compare every replica of every region with the data before."""
    pd = Pd(tour.cluster.plan.pd_address)
    before = [
        Fingerprint(region.meta.start_key, region.meta.end_key, _until(lambda: _leaders(tour, region)))  # noqa: B023
        for region in _until(tour.probe.regions)
    ]
    grow(tour, pd)
    drain(tour, pd, tour.cluster.stores[0])
    compare(tour, before)


def grow(tour: Tour, pd: Pd) -> None:
    """Start another store and wait until PD has moved regions to it."""
    with tour.report.part("grow") as part:
        store = tour.cluster.add_store(next_ports(tour.cluster.plan, PortPicker()))
        _wait(lambda: bool(_replicas_on(tour, store)) and _is_idle(pd), f"{store.child.name} was given no region")
        count = len(_replicas_on(tour, store))
        part.say(f"{store.child.name} joined; PD moved {count} replica{'s' * (count != 1)} to it")


def drain(tour: Tour, pd: Pd, leaving: StoreProcess) -> None:
    """Remove a store from the cluster: wait until PD has moved its replicas elsewhere, then stop it."""
    with tour.report.part("drain") as part:
        count = len(_replicas_on(tour, leaving))
        pd.delete(f"/store/{leaving.store_id}")
        _wait(lambda: pd.store(leaving.store_id).state == "Tombstone", f"{leaving.child.name} still holds regions")
        _follow(tour)
        tour.cluster.stop_store(leaving)
        held = f"its {count} replica{'s were' if count != 1 else ' was'} moved"
        part.say(f"{leaving.child.name} left: {held}, the client followed, then it was stopped")


def _follow(tour: Tour) -> None:
    """Read one key of each region after the leaders have moved."""
    for region in _until(tour.probe.regions):
        key = next(key for key in sorted(tour.expected) if region.contains(key))
        if tour.client.get(key) != tour.expected[key]:
            raise MovesFailed(f"region {region.id} lost {readable_key(key)} when its leader moved")


def compare(tour: Tour, before: list[Fingerprint]) -> None:
    """Verify that every replica of every region has the same data as before. Errors: MovesFailed."""
    with tour.report.part("compare") as part:
        names = {store.store_id: store.child.name for store in tour.cluster.stores}
        for region in _until(tour.probe.regions):
            known = next((each for each in before if each.start_key == region.meta.start_key), None)
            if known is None or known.end_key != region.meta.end_key:
                raise MovesFailed(f"region {region.id} {region.range_text} has other borders than before")
            for peer in region.meta.peers:
                found = _until(lambda: tour.probe.checksum(region, peer.store_id))  # noqa: B023
                if found != known.checksum:
                    raise MovesFailed(
                        f"region {region.id} on {names[peer.store_id]} holds {found}, before it was {known.checksum}"
                    )
            where = ", ".join(sorted(names[peer.store_id] for peer in region.meta.peers))
            part.say(f"region {region.id}: {known.checksum} on {where}, as before")


def _leaders(tour: Tour, region: RegionView) -> RangeChecksum:
    """The checksum of the region's range on its present leader."""
    now = next(each for each in tour.probe.regions() if each.id == region.id)
    return tour.probe.checksum(now, now.leader_store_id)


def _replicas_on(tour: Tour, store: StoreProcess) -> list[int]:
    regions = _until(tour.probe.regions)
    return [region.id for region in regions for peer in region.meta.peers if peer.store_id == store.store_id]


def _is_idle(pd: Pd) -> bool:
    return not pd.operators()


def _wait(condition: Callable[[], bool], what: str) -> None:
    """Wait until ``condition`` is true. Errors: MovesFailed with ``what`` after the deadline."""
    end_s = time.monotonic() + MOVE_DEADLINE_S
    while True:
        try:
            if condition():
                return
        except PdRefused, PdUnreachable, ProbeFailed:
            pass
        if time.monotonic() >= end_s:
            raise MovesFailed(f"{what} after {MOVE_DEADLINE_S:g} s")
        pause(0.05)


def _until[T](call: Callable[[], T]) -> T:
    return asked_again(call, MOVE_DEADLINE_S)
