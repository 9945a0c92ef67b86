"""No last copy is discarded when disks fail, and seeds find the bugs by which one would be."""

from unittest.mock import AsyncMock

import pytest

from flaredb.server.store.store_addresses import StoreAddresses
from flaredb.sim.options import draw_plans
from flaredb.sim.scenarios.damaged_disks import DamagedRun
from flaredb.sim.world import Violation
from flaredb.store.replacement import decision, other_replicas
from flaredb.store.replacement.other_replicas import StillNeeded, is_vouched_for
from flaredb.store.replacement.removal_guard import RemovalGuard

BUGS = {
    "a store without regions needs nobody to vouch": (
        (
            decision,
            "is_vouched_for",
            lambda stored, checked, store: not checked or is_vouched_for(stored, checked, store),
        ),
        "last copy",
        15,
    ),
    "a replica vouches without reading": ((other_replicas, "_check_readable", AsyncMock()), "last copy", 8),
    "a removed store destroys its replicas": (
        (RemovalGuard, "submit", lambda guard, response: guard._submit(response)),
        "last copy",
        20,
    ),
    "nobody ever vouches": (
        (other_replicas, "_check_readable", AsyncMock(side_effect=StillNeeded("no"))),
        "not replaced",
        0,
    ),
}
"""The patch, a part of the violation, and the seed at which the search begins."""


@pytest.mark.thorough
@pytest.mark.parametrize("seed", [1, 5, 8])
def test_no_last_copy_is_discarded(seed):
    DamagedRun(seed).run()


async def resolve_removed_stores_too(addresses, store_id, resolve=StoreAddresses.resolve):
    known = addresses._known.get(store_id)
    return known.address if known else await resolve(addresses, store_id)


def run_from(first):
    for seed in range(first, first + 60):
        if draw_plans(seed).damaged_disks:
            print(f"seed {seed}")
            DamagedRun(seed).run()


@pytest.mark.thorough
@pytest.mark.parametrize("bug", BUGS)
def test_ordinary_seeds_find_a_known_bug(monkeypatch, bug):
    patch, told, first = BUGS[bug]
    monkeypatch.setattr(*patch)
    if patch[0] is RemovalGuard:  # otherwise only a connection that has outlived the outage can confirm a removal
        monkeypatch.setattr(StoreAddresses, "resolve", resolve_removed_stores_too)
    with pytest.raises(Violation, match=told):
        run_from(first)
