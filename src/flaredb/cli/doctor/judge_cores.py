"""Finds stores that have no CPU time left, on machines that have. Pure."""

from collections.abc import Iterable, Iterator

from flaredb.cli.doctor.findings import Finding, ok, warning
from flaredb.model.address import Address
from flaredb.model.cpu_load import BUSY_SHARE, CpuLoad
from flaredb.status.pd_answers import Store
from flaredb.status.words import count, named

MORE_STORES = (
    'run a store for each core: set processes = "auto" in the stores\' settings there, and restart them; '
    "if it is set already, raise memory-usage-limit"
)


def judge_cores(stores: Iterable[Store]) -> Iterator[Finding]:
    """``stores`` are those that are up."""
    pools: dict[str, list[tuple[Store, CpuLoad]]] = {}
    for store in stores:
        if cpu := store.raw.get("status", {}).get("cpu"):
            load = CpuLoad(cpu["load"], cpu["idle_cores"], cpu["used_cores"], 0)
            pools.setdefault(cpu["cores_id"], []).append((store, load))
    for pool in pools.values():
        full = [(store, load) for store, load in pool if load.is_saturated and load.idle_cores > BUSY_SHARE]
        if not full:
            continue
        store, load = full[0]
        cores = int(round(load.idle_cores + load.used_cores, 1))
        what = (
            f"{named('store', [each.id for each, _ in full])} {'is' if len(full) == 1 else 'are'} fully busy, while "
            f"{load.idle_cores:.1f} of {count(cores, 'core')} of {Address.given(store.address).host} are idle"
        )
        if len(pool) < cores:
            yield warning("cores", f"{what}: it runs only {count(len(pool), 'store')}", MORE_STORES)
        elif len(full) < len(pool):
            yield ok("cores", what, "if that lasts, flaredb ctl why region ID says why a region's load is not spread")
