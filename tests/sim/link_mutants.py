"""Known bugs of a store's link to PD, inserted as mutant.py does it."""

from dataclasses import replace

from flaredb.store.pd_link import link, registration
from flaredb.store.pd_link.generation import Generation

from .mutant import Mutant
from .shapes import CRASHES, lean, quiet, with_faults


def LONG_LAYOUT(options):
    """More first regions than fit on one page."""
    shaped = with_faults()(options)
    return replace(shaped, pd=replace(shaped.pd, split_keys=tuple(b"k%d" % n for n in range(1, 7))))


def _first_page_only():
    async def list_regions(pd, page_size):
        return tuple(route.region for route in await pd.scan_regions(b"", b"", page_size))

    return [(registration, "_list_regions", list_regions)]


def _first_region_without_bootstrap():
    async def register(pd, store, _has_regions):
        await pd.put_store(store)
        return registration._first_region(await pd.alloc_id(), await pd.alloc_id(), store.id)

    return [(link, "register", register)]


def _generation_not_written():
    return [(Generation, "_write", lambda _generation: None)]


LINK_MUTANTS = (
    Mutant("first regions from one page", _first_page_only, 2, "gap after", LONG_LAYOUT, seconds=3),
    Mutant(
        "a first region that PD did not grant", _first_region_without_bootstrap, 2, "same keys", LONG_LAYOUT, seconds=3
    ),
    Mutant(
        "a generation that is not on disk",
        _generation_not_written,
        3,
        "is down",
        lean(quiet(CRASHES), heal_seconds=15),
        seconds=6,
    ),
)
