"""What a store tells PD about its splits, so that PD merges nothing that would be split again."""

from dataclasses import replace

from flaredb.model.cluster import NO_SPLITS, StoreStats
from flaredb.store.settings import CoprocessorConfig
from flaredb.store.state import StoreState


def with_split_sizes(stats: StoreStats, store: StoreState) -> StoreStats:
    """The store heartbeat with the sizes at which regions split, and up to which they may be merged."""
    if not store.config.coprocessor.region_split_size_bytes:
        return replace(stats, split_size_bytes=NO_SPLITS, split_keys=NO_SPLITS)
    limits = lasting_limits(store.config.coprocessor, sum(peer.stats.size_bytes for peer in store.peers.values()))
    now = store.split_checks.limits
    stats = replace(stats, max_size_bytes=now.max_size_bytes, max_keys=now.max_keys)
    return replace(stats, split_size_bytes=limits.region_split_size_bytes, split_keys=limits.split_keys)


def lasting_limits(config: CoprocessorConfig, size_bytes: int) -> CoprocessorConfig:
    """The largest split sizes that still apply once a store's data is merged into regions of that size.

    The split size grows with the number of regions, so merges lower it.
    """
    regions = 1
    while size_bytes // config.grown(regions + 1).region_split_size_bytes > regions:
        regions += 1
        if config.grown(regions).region_split_size_bytes >= config.region_split_size_limit_bytes:
            break
    return config.grown(regions)
