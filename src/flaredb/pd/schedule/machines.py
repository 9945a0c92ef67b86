"""Groups stores into machines, and decides whether the cluster can do without one."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, combinations

from flaredb.model.cluster import StoreMeta, StoreState
from flaredb.model.ids import StoreId
from flaredb.model.labels import HOST_LABEL, ZONE_LABEL, Place
from flaredb.model.limits import MIB
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.pd.cluster.schedule_messages import MachineStatus
from flaredb.pd.cluster.stores import StoreRecord, address_host, machine_of
from flaredb.pd.schedule.filters import is_disconnected, is_special, is_stopping, refusal
from flaredb.pd.schedule.labels import label
from flaredb.pd.schedule.space import room_by_disk, stored_share
from flaredb.pd.schedule.view import View, voter_stores


def machines(view: View) -> dict[str, list[StoreRecord]]:
    """The stores by machine. Tombstones are listed only where there is no other store."""
    found: dict[str, list[StoreRecord]] = {}
    for store in view.stores:
        found.setdefault(machine_of(store.meta), []).append(store)
    return {name: list(filter(_is_member, found[name])) or found[name] for name in sorted(found)}


def find_machine(view: View, word: str) -> tuple[str, list[StoreRecord]]:
    """The machine with this name, label host, or host in its addresses. Errors: PdError unless there is exactly one."""
    known, word = machines(view), word.lower()
    names = [
        name
        for name, stores in known.items()
        if word and any(word in (name, label(each.meta, HOST_LABEL), address_host(each.meta)) for each in stores)
    ]
    names = [name for name in names if _is_member(known[name][0])] or names
    names = [word] if word in names else names
    if len(names) != 1:
        problem = "several machines are" if names else "no machine is"
        choices = ", ".join(f'"{name}"' for name in names or known) or "none"
        raise PdError(PdErrorKind.INVALID_VALUE, f'{problem} called "{word}": there are {choices}')
    return names[0], known[names[0]]


def machine_status(view: View, name: str, stores: Sequence[StoreRecord]) -> MachineStatus:
    """Sum up the stores of a machine."""
    states = {view.stores.state_name(store, view.now_ms) for store in stores}
    state = states.pop() if len(states) == 1 else "Mixed"
    tallies = [view.tally(store.meta.id) for store in stores]
    return MachineStatus(
        name,
        {"Offline": "draining", "Tombstone": "drained"}.get(state, state),
        label(stores[0].meta, HOST_LABEL),
        _zone(stores[0].meta),
        tuple(sorted({address_host(store.meta) for store in stores})),
        tuple(store.meta.id for store in stores),
        sum(len(tally.leaders) for tally in tallies),
        sum(tally.peer_count for tally in tallies),
        sum(tally.peer_mib for tally in tallies),
    )


def check_drain(view: View, name: str, own: Sequence[StoreRecord], ignores_zones: bool) -> bool:
    """Errors: PdError if the machine is needed. Returns whether the regions are to survive the loss of a zone."""
    others = [store for store in view.stores if store.is_up and machine_of(store.meta) != name]
    staying = [store for store in others if not refusal((is_disconnected, is_stopping, is_special), view, store)]
    keeps_zones = not ignores_zones and _zone_places(view, staying) >= view.replication.max_replicas
    reason = (
        _unclear_sibling(own, others)
        or _too_few_machines(view, name, staying)
        or ("" if ignores_zones else _too_few_zones(view, own, staying))
        or _too_little_room(view, own, staying, keeps_zones)
    )
    if reason:
        raise PdError(PdErrorKind.INVALID_VALUE, f"machine {name} cannot be drained: {reason}")
    return keeps_zones


def _unclear_sibling(own: Sequence[StoreRecord], others: Sequence[StoreRecord]) -> str:
    """A store that only a missing label sets apart would be switched off with its replicas."""
    places = {Place.of(store.meta.labels, store.meta.address) for store in own}
    for other in (store.meta for store in others):
        if any(map(Place.of(other.labels, other.address).may_be, places)):
            return (
                f"store {other.id} seems to run there too, but its labels differ from those of store {own[0].meta.id}; "
                "set host and zone with flaredb ctl store label"
            )
    return ""


def _too_few_machines(view: View, name: str, staying: Sequence[StoreRecord]) -> str:
    left, wanted = {machine_of(store.meta) for store in staying}, view.replication.max_replicas
    if len(left) >= wanted:
        return ""
    absent = ", ".join(
        f"{other} is {'unavailable' if any(store.is_up for store in stores) else 'leaving'}"
        for other, stores in machines(view).items()
        if other != name and other not in left and _is_member(stores[0])
    )
    return (
        f"max-replicas is {wanted}, and each replica needs a machine, but {len(left)} would remain"
        f"{f' ({absent})' if absent else ''}; add a machine first"
    )


def _too_few_zones(view: View, own: Sequence[StoreRecord], staying: Sequence[StoreRecord]) -> str:
    zone, after = _zone(own[0].meta), _zone_places(view, staying)
    advice = f"add a machine in zone {zone} first, or accept that with --yes"
    at_best = _zone_places(view, list(filter(_is_member, view.stores)))
    if after < view.replication.max_replicas <= at_best and after < _zone_places(view, [*staying, *own]):
        return f"the regions would no longer survive the loss of a zone; {advice}"
    leading = {each.lower() for each in view.config.leader_zones}
    if zone in leading and not any(_zone(store.meta) in leading for store in staying):
        return f"no store would be left in the leader-zones; {advice}"
    return ""


def _zone_places(view: View, stores: Sequence[StoreRecord]) -> int:
    """How many voters of a region fit on different machines, if it is to survive the loss of any zone."""
    zones = Counter({machine_of(store.meta): _zone(store.meta) for store in stores}.values())
    return sum(min(count, _minority(view)) for zone, count in zones.items() if zone)


def _too_little_room(view: View, own: Sequence[StoreRecord], staying: Sequence[StoreRecord], keeps_zones: bool) -> str:
    """The replicas of other stores that are being removed need room too."""
    leaving = {store.meta.id for store in own} | {store.meta.id for store in view.stores if not store.is_up}
    moving: Counter[frozenset[StoreId]] = Counter()
    tallies = map(view.tally, leaving)
    for region_id in {each for tally in tallies for each in chain(tally.leaders, tally.followers)}:
        if record := view.regions.by_id(region_id):
            moving[frozenset(voter_stores(record)) - leaving] += record.approximate_size_bytes
    share = stored_share(view)
    rules: list[tuple[Callable[[StoreMeta], str], int]] = [(machine_of, 1)]
    for domain_of, most in [*rules, (_zone, _minority(view))] if keeps_zones else rules:
        domains = {store.meta.id: domain_of(store.meta) for store in view.stores}
        disks: dict[str, dict[int, float]] = {}
        for store in staying:
            disks.setdefault(domains[store.meta.id], {}).update(room_by_disk(view, store, own))
        needs: Counter[frozenset[str]] = Counter()
        for voters, size_bytes in moving.items():
            held = Counter(domains.get(store_id, "") for store_id in voters)
            for barred, count in _demands(held, list(disks), view.replication.max_replicas - len(voters), most):
                needs[barred] += count * size_bytes
        for barred, size_bytes in needs.items():
            takers = sorted(disks.keys() - barred)
            room_bytes = sum({disk: room for each in takers for disk, room in disks[each].items()}.values())
            if share * size_bytes > room_bytes:
                return (
                    f"about {max(share * size_bytes / MIB, 1):,.0f} MiB would have to move to "
                    f"{'zone ' if domain_of is _zone else ''}{', '.join(takers)}, with room for "
                    f"{room_bytes // MIB:,.0f} MiB below low-space-ratio; add a machine or disk space first"
                )
    return ""


def _demands(held: Counter[str], domains: list[str], lacking: int, most: int) -> Iterator[tuple[frozenset[str], int]]:
    """Sets of machines or zones, each with how many of a region's ``lacking`` replicas must go outside it.

    Each may hold ``most``, and has ``held``. The replicas fit if the room outside every set is enough (Hall's theorem).
    """
    full = [domain for domain in domains if held[domain] >= most]
    for size in range(len(full) + 1) if lacking > 0 else ():
        for barred in map(frozenset, combinations(full, size)):
            yield barred, lacking
            for domain in domains if lacking > 1 else ():
                if 0 < (places := most - held[domain]) < lacking:
                    yield barred | {domain}, lacking - places


def _minority(view: View) -> int:
    return (view.replication.max_replicas - 1) // 2


def _zone(store: StoreMeta) -> str:
    return label(store, ZONE_LABEL)


def _is_member(store: StoreRecord) -> bool:
    return store.meta.state != StoreState.TOMBSTONE
