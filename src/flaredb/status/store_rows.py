"""The rows of a table of stores: the totals of each machine, and below them the stores that stand out. Pure."""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import median_low
from typing import NamedTuple

from flaredb.status.damage import still_damaged
from flaredb.status.facts import ClusterFacts, StoreFacts
from flaredb.status.machines import STORES_LISTED_MAX, by_disk, by_machine
from flaredb.status.series import Rates
from flaredb.status.verdict import Verdict, store_state

CPU_FULL = 0.85
CPU_LEAD = 0.3
"""A store is busy if it uses CPU_FULL of a core, or so much more than the median of its machine."""

NAME_CHARACTERS_MAX = 28


class Row(NamedTuple):
    """A store, or a machine. The ``facts`` of a machine are its totals, with its name as the address."""

    facts: StoreFacts
    state: str
    rates: Rates | None
    urgency: int = 0
    """Above 0 if it stands out; the highest are the last to be left out."""

    stores: tuple[Row, ...] = ()
    is_indented: bool = False

    @property
    def id_cell(self) -> str:
        """The store's id, or the number of the machine's stores."""
        return f"all {len(self.stores)}" if self.stores else str(self.facts.id)

    @property
    def address_cell(self) -> str:
        """The store's address, or the machine's name, without its middle if it is long."""
        text, tail = self.facts.address, NAME_CHARACTERS_MAX // 3
        if self.stores and len(text) > NAME_CHARACTERS_MAX:
            return f"{text[: NAME_CHARACTERS_MAX - tail - 1]}…{text[-tail:]}"
        return f"  {text}" if self.is_indented else text


def plain_rows(facts: ClusterFacts, verdict: Verdict, rates: Mapping[int, Rates]) -> list[Row]:
    """A row for each store."""
    return _rows(facts.stores, facts, verdict, rates)


def machine_rows(facts: ClusterFacts, verdict: Verdict, rates: Mapping[int, Rates]) -> list[Row]:
    """A row for each machine, by name; m2 comes before m10."""
    machines = by_machine(facts.stores)
    names = sorted(machines, key=lambda name: re.sub(r"\d+", lambda digits: digits[0].zfill(20), name))
    return [_total(name, _rows(machines[name], facts, verdict, rates), verdict) for name in names]


def fitted(rows: Sequence[Row], most: int, rank: Callable[[Row], float] | None = None) -> list[Row]:
    """At most ``most`` of the rows and their stores, the highest ``rank`` first.

    If not all fit, the urgent ones are kept. Without a ``rank``, a machine's other stores are then left out.
    """

    def ordered(some: Iterable[Row]) -> list[Row]:
        return sorted(some, key=rank, reverse=True) if rank else list(some)

    def chosen(some: Iterable[Row], room: int) -> set[int]:
        return {row.facts.id for row in sorted(ordered(some), key=lambda row: -row.urgency)[:room]}

    urgent = sum(store.urgency > 0 for row in rows for store in row.stores)
    kept = chosen(rows, most - min(urgent, most // 3, STORES_LISTED_MAX))
    tops = [row for row in ordered(rows) if row.facts.id in kept]
    below, room = [store for row in tops for store in row.stores], most - len(tops)
    shown = chosen((store for store in below if store.urgency or rank or len(below) <= room), room)
    return [each for row in tops for each in (row, *(at for at in ordered(row.stores) if at.facts.id in shown))]


def _rows(stores: Sequence[StoreFacts], facts: ClusterFacts, verdict: Verdict, rates: Mapping[int, Rates]) -> list[Row]:
    """A store stands out by a trouble that not all of these have."""
    states = {store.id: store_state(store, verdict) for store in stores}
    alive = [store for store in stores if store.id not in verdict.gone]
    usual = _usual_state([states[store.id] for store in alive or stores])
    cpu = {store.id: rates[store.id].cpu_share or 0 for store in alive if store.id in rates}
    busy_from = min(CPU_FULL, median_low(cpu.values() or [0]) + CPU_LEAD)
    troubles = [  # the least urgent first
        {store.id for store in alive if store.pending},
        {store.id for store in alive if store.space},
        {store.id for store in alive if store.is_busy or cpu.get(store.id, 0) >= busy_from},
        {store.id for store in alive if store.stuck_regions or store.refused_copy},
        {store.id for store in alive if states[store.id] != usual},
        states.keys() & still_damaged(facts.damage),
    ]
    urgency = {each: level for level, ids in enumerate(troubles, 1) if len(ids) < len(alive) for each in ids}
    urgency |= dict.fromkeys(verdict.gone if alive else (), len(troubles) + 1)
    return [Row(store, states[store.id], rates.get(store.id), urgency.get(store.id, 0)) for store in stores]


def _usual_state(states: Sequence[str]) -> str:
    return "Up" if "Up" in states or not states else Counter(states).most_common(1)[0][0]


def _total(name: str, rows: Sequence[Row], verdict: Verdict) -> Row:
    stores = [row.facts for row in rows]
    disks = [min(disk, key=lambda store: store.silent_s) for disk in by_disk(stores)]
    total = StoreFacts(
        stores[0].id,
        name,
        silent_s=min(store.silent_s for store in stores),
        leaders=sum(store.leaders for store in stores),
        regions=sum(store.regions for store in stores),
        size_mib=sum(store.size_mib for store in stores),
        pending=sum(store.pending for store in stores),
        available_bytes=sum(disk.available_bytes for disk in disks),
        capacity_bytes=sum(disk.capacity_bytes for disk in disks),
        space=max(store.space for store in stores),
    )
    alive = [row.state for row in rows if row.facts.id not in verdict.gone]
    state = _usual_state(alive or [row.state for row in rows])
    if 0 < alive.count(state) < len(rows):
        state = f"{alive.count(state)} {state}"
    urgency = (not alive) + (state != "Up") + (state != "Up" or any(row.urgency for row in rows))
    known = [row.rates for row in rows if row.rates]
    below = tuple(row._replace(is_indented=True) for row in rows)
    return Row(total, state, total_rates(known) if known else None, urgency, below)


def total_rates(known: Sequence[Rates]) -> Rates:
    """Sums; but latencies and CPU are those of the worst store, which a mean would hide."""

    def of(combine: Callable[[list[float]], float], values: Iterable[float | None]) -> float | None:
        given = [value for value in values if value is not None]
        return combine(given) if given else None

    return Rates(
        sum(each.reads_per_s for each in known),
        sum(each.writes_per_s for each in known),
        sum(each.failures_per_s for each in known),
        of(sum, (each.bytes_read_per_s for each in known)),
        of(sum, (each.bytes_written_per_s for each in known)),
        of(max, (each.p99_s for each in known)),
        of(max, (each.cpu_share for each in known)),
        of(max, (each.sync_s for each in known)),
        sum(each.memory_bytes for each in known),
        sum(each.refusals_per_s for each in known),
    )
