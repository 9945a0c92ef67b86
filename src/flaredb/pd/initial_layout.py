"""The first regions of a cluster: one created by the first store, or several that PD creates and places itself."""

from collections.abc import Callable, Iterable, Sequence
from itertools import zip_longest

from flaredb.model.cluster import StoreMeta
from flaredb.model.errors import ConfigError
from flaredb.model.ids import INVALID_ID, PeerId, RegionId, StoreId
from flaredb.model.layout import validate_layout
from flaredb.model.region import INITIAL_EPOCH, Peer, Region
from flaredb.pd.cluster.messages import Bootstrap, PdError, PdErrorKind
from flaredb.pd.schedule.labels import Locations, label


def spread(stores: Iterable[StoreMeta], labels: Sequence[str]) -> list[StoreId]:
    """The ids of the stores in such an order that neighbours are as far apart as possible."""
    if not labels:
        return [store.id for store in stores]
    places: dict[str, list[StoreMeta]] = {}
    for store in stores:
        places.setdefault(label(store, labels[0]), []).append(store)
    rounds = zip_longest(*(spread(place, labels[1:]) for place in places.values()))
    return [store_id for each in rounds for store_id in each if store_id is not None]


def initial_regions(
    split_keys: Sequence[bytes],
    store_ids: Sequence[StoreId],
    max_replicas: int,
    take_id: Callable[[], int],
    locations: Locations | None = None,
) -> list[Region]:
    """Create the regions between the split keys and spread their peers as evenly as ``locations`` allow.

    The first peer of a region campaigns first, so consecutive regions start with different stores.

    Pre:    split keys ascend; at least ``max_replicas`` stores.
    Errors: ConfigError from validate_layout if the regions do not cover the key space exactly once.
    """
    borders = [b"", *split_keys, b""]
    regions = []
    for index in range(len(borders) - 1):
        region_id = RegionId(take_id())
        rotated = [store_ids[(index + offset) % len(store_ids)] for offset in range(len(store_ids))]
        stores = rotated[:max_replicas]
        if locations is not None:
            if not locations.is_ideal(stores):
                stores = locations.choose(stores, rotated)
            stores.sort(key=lambda store_id: (locations.is_remote(store_id), rotated.index(store_id)))
        peers = tuple(Peer(PeerId(take_id()), store_id) for store_id in stores)
        regions.append(Region(region_id, borders[index], borders[index + 1], INITIAL_EPOCH, peers))
    validate_layout(regions, store_ids)
    return regions


def check_bootstrap(request: Bootstrap) -> None:
    """Check that the first region covers the whole key space and has one peer, on the first store (wire facts 4.1).

    Errors: PdError UNKNOWN.
    """
    region, store = request.region, request.store
    if INVALID_ID in (region.id, store.id, *(peer.id for peer in region.peers)):
        raise PdError(PdErrorKind.UNKNOWN, "bootstrap needs ids other than 0 for store, region and peer")
    if len(region.peers) != 1:
        raise PdError(PdErrorKind.UNKNOWN, f"the first region must have one peer, not {len(region.peers)}")
    try:
        validate_layout([region], [store.id])
    except ConfigError as error:
        raise PdError(PdErrorKind.UNKNOWN, f"the first region is invalid: {error}") from error
