"""Registers a store with PD, and gets the first regions for an empty one (wire facts 4.1).

With an initial layout, FlareDB's PD reports the cluster as bootstrapped from the start, and lists regions once enough
stores have registered. Without a layout the first store creates one region for the whole key space.
"""

from collections.abc import Awaitable, Callable

from flaredb.engine.base import Engine
from flaredb.model.cluster import StoreMeta
from flaredb.model.ids import ClusterId, PeerId, RegionId, StoreId
from flaredb.model.pd_errors import PdError, PdNotBootstrapped
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.store.messages import Note
from flaredb.store.pd_link.ports import Driver, Pd
from flaredb.store.replicas.bootstrap import write_store_ident

RETRY_DELAY_MS_MIN = 100
RETRY_DELAY_MS_MAX = 2_000
POLL_DELAY_MS = 100
"""Time between two requests while the region list is empty. PD may also delay each response by up to a second."""


async def retried[T](driver: Driver, what: str, attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat ``attempt`` with growing delays until it raises no PdError. Each new kind of failure is logged."""
    outage = driver.outage(what)
    delay_ms = RETRY_DELAY_MS_MIN
    while True:
        try:
            result = await attempt()
        except PdError as error:
            outage.failed(error)
        else:
            outage.recovered()
            return result
        await driver.sleep(delay_ms)
        delay_ms = min(delay_ms * 2, RETRY_DELAY_MS_MAX)


async def claim_store_id(pd: Pd, driver: Driver, engine: Engine, cluster_id: ClusterId) -> StoreId:
    """Get a new store id from PD and write it durably to the empty data directory. Waits while PD is unavailable.

    Errors: PdError that a retry cannot cure; EngineError.
    """
    while True:
        try:
            store_id = StoreId(await pd.alloc_id())
        except PdError as error:
            if not error.retryable:
                raise
            await driver.sleep(POLL_DELAY_MS)
        else:
            write_store_ident(engine, cluster_id, store_id)
            return store_id


async def register(pd: Pd, store: StoreMeta, has_regions: bool) -> Region | None:
    """Bootstrap the cluster if this store may be its first, then put the store. Returns the region it created, if any.

    A store that holds regions never bootstraps, because it belongs to an existing cluster.

    Errors: PdError; safe to call again after any.
    """
    created = None
    if not has_regions and not await pd.is_bootstrapped():
        region = _first_region(RegionId(await pd.alloc_id()), PeerId(await pd.alloc_id()), store.id)
        if await pd.bootstrap(store, region):
            created = region
    await pd.put_store(store)
    return created


async def first_regions(pd: Pd, driver: Driver, store_id: StoreId, page_size: int) -> tuple[Region, ...]:
    """Wait until the cluster has regions, and return all of them; empty if none has a peer on this store.

    Errors: PdError; safe to call again after any.
    """
    reason = ""
    while True:
        try:
            regions = await _list_regions(pd, page_size)
        except PdNotBootstrapped as error:
            if str(error) != reason:
                reason = str(error)
                driver.note(Note("waiting for the first regions of the cluster", (("reason", reason),)))
            regions = ()
        if regions:
            return regions if any(region.peer_on(store_id) for region in regions) else ()
        await driver.sleep(POLL_DELAY_MS)


async def _list_regions(pd: Pd, page_size: int) -> tuple[Region, ...]:
    regions: list[Region] = []
    start_key = b""
    while True:
        page = await pd.scan_regions(start_key, b"", page_size)
        while page and regions and regions[-1].end_key > page[0].region.start_key:
            regions.pop()  # it was merged since its page
        regions += [route.region for route in page]
        if len(page) < page_size or not page[-1].region.end_key:
            return tuple(regions)
        start_key = page[-1].region.end_key


def _first_region(region_id: RegionId, peer_id: PeerId, store_id: StoreId) -> Region:
    return Region(region_id, b"", b"", INITIAL_EPOCH, (Peer(peer_id, store_id),))
