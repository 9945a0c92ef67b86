"""Names the machines whose stores have no configured label host. Clones have one host name, but each its own kernel.

Equal boot ids prove that stores share a machine. Different ones may come from before and after a reboot, so they part
stores that have one name only if both kernels have run at the same time.
"""

from collections.abc import Collection, Iterable
from dataclasses import replace

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.labels import HOST_LABEL, Place


def relabelled_machine(
    store: StoreMeta, former: StoreMeta | None, stores: Iterable[StoreMeta], concurrent: Collection[StoreId]
) -> list[StoreMeta]:
    """The stores of ``store``'s machine whose label host must change: to NAME, or for a clone to NAME@ADDRESS.

    ``former`` is the store's record before it registered; None for a new one. ``concurrent`` are the stores that have
    sent a heartbeat since its kernel was first seen. A machine keeps its name unless another one has it too.
    """
    here, before, boot_id = _place(store), _place(former or store), store.process.boot_id
    name = store.process.host_name or _host_name(here)
    if _host_name(here) != name:  # an operator has set the label
        return []
    own, others, taken = [], set(), set()
    for each in stores:
        place, process = _place(each), each.process
        if each.id == store.id or each.state == StoreState.TOMBSTONE:
            continue
        if (_host_name(place), place.zone) != (name, here.zone):
            continue
        if boot_id and process.boot_id not in (0, boot_id) and each.id in concurrent:
            taken.add(place.host)
        elif place.address_host == here.address_host or (boot_id and process.boot_id == boot_id):
            own.append(each)
        elif boot_id or place.address_host == before.address_host:
            others.add(place.host)
        else:  # a record that 0.8 has saved has only the address
            taken.add(place.host)

    has_joined_others = bool(own) and before.address_host != here.address_host
    kept = [before.host] if former and _host_name(before) == name and not has_joined_others else []
    names = sorted({*kept, *(_place(each).host for each in own)})
    if names and any(each.state == StoreState.OFFLINE for each in (store, *own)):  # a drain goes by the name
        chosen, own = (kept or names)[0], []
    else:
        chosen = min(set(names or {name} - others) - taken, default=f"{name}@{here.address_host}")
    return [
        replace(each, labels=tuple((key, chosen if key.lower() == HOST_LABEL else text) for key, text in each.labels))
        for each in (store, *own)
        if _place(each).host != chosen and (each.process.has_default_host or not each.process.boot_id)
    ]


def _place(store: StoreMeta) -> Place:
    return Place.of(store.labels, store.address)


def _host_name(place: Place) -> str:
    return place.host.partition("@")[0]
