"""Groups stores by machine and by disk, and names such groups in sentences. Pure."""

from collections.abc import Iterable

from flaredb.model.labels import HOST_LABEL
from flaredb.status.facts import ClusterFacts, StoreFacts
from flaredb.status.failure_domains import named_domains, store_domain
from flaredb.status.words import named

STORES_LISTED_MAX = 12
"""Up to so many stores, a table has a row for each."""


def machine_of(store: StoreFacts) -> str:
    """The name of the store's machine, as PD has it."""
    return store_domain(store, HOST_LABEL).lower()


def by_machine(stores: Iterable[StoreFacts]) -> dict[str, list[StoreFacts]]:
    """The stores of each machine, in the given order."""
    found: dict[str, list[StoreFacts]] = {}
    for store in stores:
        found.setdefault(machine_of(store), []).append(store)
    return found


def by_disk(stores: Iterable[StoreFacts]) -> list[list[StoreFacts]]:
    """The stores of each disk. Where a store names no disk, those of one size on a machine count as one."""
    found: dict[tuple[str, str | int], list[StoreFacts]] = {}
    for name, beside in by_machine(stores).items():
        are_named = all(store.disk_id for store in beside if store.capacity_bytes)
        for store in beside:
            found.setdefault((name, store.disk_id if are_named else store.capacity_bytes), []).append(store)
    return list(found.values())


def is_grouped(facts: ClusterFacts) -> bool:
    """False if machines add nothing: each has one store, or a single one has a few."""
    machines, stores = len(by_machine(facts.stores)), len(facts.stores)
    return machines < stores and (machines > 1 or stores > STORES_LISTED_MAX)


def findings(facts: ClusterFacts, stores: Iterable[StoreFacts]) -> list[tuple[str, list[StoreFacts]]]:
    """Divide stores that have the same trouble into the groups that get a sentence each, with their names."""
    groups = list(by_machine(stores).values()) if is_grouped(facts) else [[store] for store in stores]
    return [(named_stores(facts, (store.id for store in group)), group) for group in groups]


def named_stores(facts: ClusterFacts, ids: Iterable[int]) -> str:
    """As in "store 3", "stores 3 and 4 of machine a" or "store 3 and the 16 stores of machine b"."""
    wanted = set(ids)
    if len(wanted) == 1 or not is_grouped(facts):
        return named("store", wanted)
    machines = {name: {store.id for store in stores} for name, stores in by_machine(facts.stores).items()}
    whole = {name: its for name, its in machines.items() if len(its) > 1 and its <= wanted}
    parts = []
    if rest := wanted.difference(*whole.values()):
        where = next((f" of machine {name}" for name, its in machines.items() if len(rest) > 1 and rest <= its), "")
        parts.append(named("store", rest) + where)
    if whole:
        parts.append(f"the {len(wanted - rest)} stores of {named_domains('machine', whole, 'and')}")
    return " and ".join(parts)
