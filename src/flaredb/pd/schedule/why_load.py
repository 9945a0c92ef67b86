"""Explains a region's size and load, and why it is split or is not."""

from flaredb.model.cluster import NO_SPLITS
from flaredb.model.cpu_load import FULL_SHARE
from flaredb.model.ids import StoreId
from flaredb.model.limits import MIB
from flaredb.pd.cluster.region_loads import KEPT_MS
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.schedule.checkers.merge import merge_limits
from flaredb.pd.schedule.load.parts import LoadedRegion, move_refusal
from flaredb.pd.schedule.load.plan import LoadPlan
from flaredb.pd.schedule.load.usages import UNEVEN
from flaredb.pd.schedule.view import View


def size_sentences(view: View, record: RegionRecord) -> str:
    """The region's size beside the thresholds. Each sentence begins with a space."""
    store = view.store(record.leader.store_id) if record.leader else None
    if store is None or store.stats is None or not record.is_reported:
        return ""
    stats, text = (
        store.stats,
        f" It has about {_mib(record.approximate_size_bytes)} and {record.approximate_keys:,} keys",
    )
    if cause := view.splits.causes.get(record.region.id):
        text = f" It was last split because {cause}.{text}"
    if stats.split_size_bytes == NO_SPLITS:
        text += ", and region-split-size is 0 on its store"
    elif stats.max_size_bytes:
        text += f", and splits at {_mib(stats.max_size_bytes)} or {stats.max_keys:,} keys"
    bytes_max, keys_max = merge_limits(view, record)
    if not bytes_max:
        return f"{text}. Merges are off."
    if view.loads.is_kept(record.region.id):
        text += f". It was placed by load, so it is not merged until that has been gone for {KEPT_MS // 60_000} minutes"
        return f"{text}, unless other work spans its bounds."
    return f"{text}. Regions of up to {_mib(bytes_max)} and {keys_max:,} keys may merge."


def load_sentences(view: View, record: RegionRecord, *, is_scheduled: bool) -> str:
    """The region's load beside the thresholds. Each sentence begins with a space."""
    if record.leader is None or not record.is_reported or not view.is_live(store_id := record.leader.store_id):
        return ""
    cpu = view.cpu(store_id)
    if cpu is None:
        return f" It is not split by load, because store {store_id} does not report its CPU time."
    load = next((f"{each.load:.0%} of a core" for each in cpu.regions if each.region_id == record.region.id), "")
    text = (
        f" Leading it takes {load or 'little CPU time'}. Store {store_id} uses {cpu.share:.0%} of the CPU time that it"
        f" can get; regions are split by load from {FULL_SHARE:.0%}."
    )
    if not load or not cpu.is_saturated:
        return text
    plan = LoadPlan(view)
    region = next((each for each in plan.regions if each.record is record), None)
    if region is None:
        return text
    if awaited := plan.awaited.intersection(region.place.stores):
        text += f" Its copies for load wait for store {min(awaited)}, which is away or has just returned."
    if plan.lacks_replica(region):
        text += " While a replica is absent, it could not be merged again, so it is split only if the load lasts."
    if reason := _split_refusal(view, plan, region):
        return f"{text} The region is not split: {reason}."
    if not is_scheduled:
        return f"{text} The region could be split, but balance-hot-region-scheduler does not run."
    return f"{text} The region is split or moved as far as other stores can take its load."


def unshared_load(view: View, store_id: StoreId) -> str:
    """Why a store with CPU time left takes none of the fullest store's load: a sentence after a space, or ""."""
    plan = LoadPlan(view)
    saturated = [at for at, cpu in plan.before.cpus.items() if cpu.is_saturated]
    if not saturated or store_id in saturated:
        return ""
    source = max(saturated, key=plan.before.of)
    region = next((each for each in plan.regions if each.place.leader == source), None)
    if region is None or not (reason := _split_refusal(view, plan, region)):
        return ""
    return f" Store {source} has no CPU time left, but its region {region.record.region.id} is not split: {reason}."


def _split_refusal(view: View, plan: LoadPlan, region: LoadedRegion) -> str:
    usages, leader = plan.before, region.place.leader
    reason = move_refusal(view, region)
    if not reason and usages.is_uneven(leader):
        reason = plan.cuts(region)[1] or ("" if plan.can_move(region) else "no other store can take its leader now")
    elif not reason:
        reason = f"its store has less than {UNEVEN - 1:.0%} more load than the average"
    if reason and region.load.cuts and usages.is_limited_by_pool(leader):
        reason += "; the stores' machine or container has too few idle cores"
    return reason


def _mib(size_bytes: int) -> str:
    return f"{size_bytes // MIB:,} MiB" if size_bytes >= 10 * MIB else f"{round(size_bytes / MIB, 2):g} MiB"
