"""Renders one view of a cluster for a terminal of any size, as JSON and as rows. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flaredb.cli.bench.report import millis
from flaredb.cli.notation import bound_cells
from flaredb.cli.output import Column
from flaredb.cli.output import Table as Rows
from flaredb.cli.status.view import LEVEL_STYLES, size
from flaredb.status.clients import printable
from flaredb.status.contention import contention_json
from flaredb.status.facts import StoreFacts
from flaredb.status.json_view import json_of_view, rates_json
from flaredb.status.machines import is_grouped
from flaredb.status.pd_answers import (
    Region,
)
from flaredb.status.poller import View
from flaredb.status.series import Rates
from flaredb.status.store_rows import CPU_FULL, Row, fitted, machine_rows, plain_rows, total_rates
from flaredb.status.words import ago, count, named

if TYPE_CHECKING:
    from rich.console import RenderableType
    from rich.table import Table
    from rich.text import Text

FIXED_LINES = 14
"""Number of lines of a frame without its table rows."""

MOVES_MAX = 6
CLIENTS_MAX = 5
CONTENDED_MAX = 5
REGIONS_MIN = 3
STORES_MIN = 8

StoreKey = Callable[[StoreFacts, Rates | None], float]
SORTS: dict[str, StoreKey] = {
    "id": lambda store, _: -store.id,
    "reads": lambda _, known: known.reads_per_s if known else -1,
    "writes": lambda _, known: known.writes_per_s if known else -1,
    "leaders": lambda store, _: store.leaders,
    "regions": lambda store, _: store.regions,
    "lagging": lambda store, _: store.pending,
    "cpu": lambda _, known: (known.cpu_share or 0) if known else -1,
}
"""Sort keys for stores; the highest value comes first."""

_STYLES = {"Up": "green", "Down": "red", "no answer": "bold red"}
NONE = "-"
GAP = 2
"""Number of spaces after a column."""


def frame(view: View, sort: str, height: int, width: int, keys: str = "", is_terminal: bool = True) -> RenderableType:
    """Render the view, if possible within ``height`` lines and ``width`` columns. ``keys`` is the last line's text."""
    from rich.console import Group
    from rich.text import Text

    facts = view.facts
    parts: list[RenderableType] = [*_head(view), Text()]
    if facts is not None:
        moves = min(len(facts.moves), MOVES_MAX)
        others = (moves, min(len(view.contention), CONTENDED_MAX), min(len(view.clients), CLIENTS_MAX))
        most = max(STORES_MIN, height - FIXED_LINES - REGIONS_MIN - sum(lines + 2 for lines in others if lines))
        machines = machine_rows(facts, view.verdict, view.rates) if is_terminal and is_grouped(facts) else []
        rank = None if sort == "id" else lambda row: SORTS[sort](row.facts, row.rates)
        rows = fitted(machines or plain_rows(facts, view.verdict, view.rates), most, rank)
        parts.append(_store_table(rows, width))
        if hidden := len(facts.stores) - sum(not row.stores for row in rows):
            parts.append(Text(f"{count(hidden, 'store')} not listed: flaredb top --once lists all", style="dim"))
        parts.append(Text())
        stores = len(rows) + bool(hidden)
        if moves:
            parts += [_move_table(view, moves), Text()]
        room = height - FIXED_LINES - stores - (moves + 2 if moves else 0)
        if view.contention:
            contended = min(len(view.contention), CONTENDED_MAX, max((room - REGIONS_MIN - 4) // 2, 1))
            parts += [_contention_table(view, contended, width), Text()]
            room -= contended + 2
        if view.clients:
            clients = min(len(view.clients), CLIENTS_MAX, max(room - REGIONS_MIN - 2, 1))
            parts += [_client_table(view, clients), Text()]
            room -= clients + 2
        parts.append(_region_table(view, max(REGIONS_MIN, room)))
    elif view.contention:
        parts.append(_contention_table(view, max(height - FIXED_LINES, 1), width))
    if keys:
        parts.append(Text(keys, style="dim"))
    return Group(*parts)


def _head(view: View) -> list[Text]:
    from rich.text import Text

    verdict = view.verdict
    word, colon, rest = verdict.sentence.partition(":")
    shown = [Text.assemble((word + colon, LEVEL_STYLES[verdict.level]), rest)]
    survived = (verdict.survives_sentence, verdict.pd_sentence, verdict.zones.sentence)
    shown += [Text(text) for text in (*survived, verdict.moving_sentence) if text]
    if view.rates:
        total = total_rates(list(view.rates.values()))
        text = (
            f"{total.reads_per_s:,.0f} reads/s, {total.writes_per_s:,.0f} writes/s; "
            f"{_flow(total.bytes_read_per_s)} read, {_flow(total.bytes_written_per_s)} written"
        )
        text += f"; 99 % of calls within {millis(total.p99_s)} ms" if total.p99_s is not None else ""
        failures = total.failures_per_s
        shown.append(Text(text + (f"; {failures:,.1f} failures/s" if failures else "")))
        if overloaded := sorted(store_id for store_id, known in view.rates.items() if known.refusals_per_s):
            text = f"Overloaded: {total.refusals_per_s:,.1f} calls/s are refused, for {named('store', overloaded)}."
            shown += [Text(text, style="yellow"), Text(_relief(view, overloaded), style="yellow")]
    else:
        shown.append(Text("rates appear after the next refresh", style="dim"))
    return shown


def _relief(view: View, overloaded: list[int]) -> str:
    """What would help against the refusals that are reported to these stores."""
    full = [store_id for store_id, known in sorted(view.rates.items()) if (known.cpu_share or 0) >= CPU_FULL]
    if len(full) == len(view.rates):
        return "The cores of all stores are full: add stores."
    if full := [store_id for store_id in full if store_id in overloaded]:
        return f"The core of {named('store', full)} is full: ask flaredb ctl why region about the busiest region there."
    quota = "raise the stores' CPU quota if they have one, or else run more client processes."
    if view.contention:
        rows = "shorten the transactions on the contended keys below, or spread them over more keys"
        return f"No core is full: {rows}. If the errors name no key, {quota}"
    return f"No core is full: {quota}"


@dataclass(frozen=True, slots=True)
class _Shown:
    """A column and its cells.

    If the terminal is too narrow, columns are left out, the highest ``may_go`` first; a column with 0 always stays.
    """

    heading: str
    cells: list[Text]
    is_number: bool = True
    may_go: int = 0

    @property
    def width(self) -> int:
        return max(len(self.heading), *(cell.cell_len for cell in self.cells)) if self.cells else len(self.heading)


def _store_table(rows: Sequence[Row], width: int) -> Table:
    columns = _fitting(_store_columns(rows), width)
    table = _table(
        tuple((column.heading, column.is_number) for column in columns),
    )
    for at, row in enumerate(rows):
        table.add_row(*(column.cells[at] for column in columns), style="bold" if row.stores else "")
    return table


def _store_columns(rows: Sequence[Row]) -> list[_Shown]:
    from rich.text import Text

    def column(heading: str, cell: Callable[[StoreFacts], str], may_go: int = 0) -> _Shown:
        return _Shown(heading, [Text(cell(row.facts)) for row in rows], may_go=may_go)

    def rate(heading: str, cell: Callable[[Rates], str], may_go: int = 0) -> _Shown:
        return _Shown(heading, [Text(NONE if row.rates is None else cell(row.rates)) for row in rows], may_go=may_go)

    has_machines = any(row.stores for row in rows)  # their names must stay, so counts go instead
    return [
        _Shown("store", [Text(row.id_cell) for row in rows]),
        _Shown("address", [Text(row.address_cell) for row in rows], is_number=False, may_go=int(not has_machines)),
        _Shown("state", [Text(row.state, style=_STYLES.get(row.state, "yellow")) for row in rows], is_number=False),
        column("leaders", lambda store: str(store.leaders), int(has_machines)),
        column("regions", lambda store: str(store.regions), 2 * has_machines),
        column("lagging", lambda store: str(store.pending), 3),
        rate("reads/s", lambda known: f"{known.reads_per_s:,.0f}"),
        rate("writes/s", lambda known: f"{known.writes_per_s:,.0f}"),
        rate("read B/s", lambda known: _short(known.bytes_read_per_s), 4),
        rate("written B/s", lambda known: _short(known.bytes_written_per_s), 4),
        rate("p99 ms", lambda known: NONE if known.p99_s is None else millis(known.p99_s)),
        rate("sync ms", lambda known: NONE if known.sync_s is None else millis(known.sync_s), 6),
        rate("cpu", lambda known: NONE if known.cpu_share is None else f"{100 * known.cpu_share:.0f}%"),
        rate("memory", lambda known: size(known.memory_bytes) if known.memory_bytes else NONE, 7),
        column("heard", lambda store: f"{ago(store.silent_s)} ago" if store.silent_s < 1e8 else "never", 5),
    ]


def _fitting(columns: list[_Shown], width: int) -> list[_Shown]:
    """Leave out columns until the others fit into ``width``."""
    kept = list(columns)
    while sum(column.width + GAP for column in kept) - GAP > width:
        going = max(kept, key=lambda column: column.may_go)
        if not going.may_go:
            break
        kept.remove(going)
    return kept


def _move_table(view: View, most: int) -> Table:
    assert view.facts is not None
    table = _table((("moving", False), ("does", False), ("step", True), ("now", False)))
    for move in view.facts.moves[:most]:
        table.add_row(f"region {move.region_id}", f"{move.name}: {move.brief}", f"{move.step}/{move.steps}", move.now)
    if len(view.facts.moves) > most:
        table.add_row(f"and {len(view.facts.moves) - most:,} more", "", "", "")
    return table


def _client_table(view: View, most: int) -> Table:
    from rich.text import Text

    numbers = ("requests/s", "read B/s", "written B/s", "conns", "waiting")
    table = _table([("client", False), *((text, True) for text in numbers), ("limited", False)])
    for load in view.clients[:most]:
        table.add_row(
            Text(printable(load.client)),
            f"{load.requests_per_s:,.0f}",
            _short(load.bytes_read_per_s),
            _short(load.bytes_written_per_s),
            f"{load.connections:,}",
            f"{load.waiting:,}",
            "yes" if load.limited else "",
        )
    return table


def _contention_table(view: View, most: int, width: int) -> Table:
    from rich.text import Text

    numbers = ("conflicts", "lock waits", "waited s")
    table = _table([("contended key (5 min)", False), *((text, True) for text in numbers)])
    table.columns[0].max_width = max(width - sum(len(text) + GAP for text in numbers) - GAP, 1)
    for each in view.contention[:most]:
        key = Text(contention_json(each)["key"])
        table.add_row(key, f"{each.conflicts:,}", f"{each.lock_waits:,}", f"{each.waited_ms / 1000:,.2f}")
    return table


def _region_table(view: View, most: int) -> Table:
    from rich.text import Text

    regions = sorted(view.regions, key=_traffic, reverse=True)
    texts = ("region", "from key", "leader", "stores")
    table = _table(
        [
            *((text, False) for text in texts),
            *((text, True) for text in ("keys", "MiB", "reads", "writes")),
            ("state", False),
        ]
    )
    shown = regions if len(regions) <= most else regions[: most - 1]
    for item in shown:
        state = _region_state(item, view)
        table.add_row(
            str(item.id),
            Text(bound_cells("table", item.start_key, b"")[0]),
            str(item.leader_store_id or "none"),
            " ".join(map(str, item.store_ids)),
            f"{item.keys:,}",
            f"{item.size_mib:,}",
            f"{item.read_keys:,}",
            f"{item.written_keys:,}",
            Text(state, style="" if state == "ok" else "yellow"),
        )
    if len(shown) < len(regions):
        table.add_row("", f"and {len(regions) - len(shown):,} more", "", "", "", "", "", "", "")
    return table


def _region_state(item: Region, view: View) -> str:
    moving = {move.region_id for move in view.facts.moves} if view.facts else set()
    leader = item.leader_store_id
    if not leader or leader in view.verdict.gone:
        return "no leader known"
    if item.id in moving:
        return "moving"
    gone = [str(peer.store_id) for peer in item.peers if peer.store_id in view.verdict.gone]
    if gone:
        return f"lost on {' '.join(gone)}"
    pending = [str(peer.store_id) for peer in item.pending]
    return f"lags on {' '.join(pending)}" if pending else "ok"


def _traffic(item: Region) -> tuple[int, int, int]:
    keys = item.read_keys + item.written_keys
    return keys, item.size_mib, -item.id


def _table(headings: Sequence[tuple[str, bool]]) -> Table:
    """An empty table. ``headings`` are pairs of the text and whether the column has numbers."""
    from rich.table import Table

    table = Table(box=None, pad_edge=False, padding=(0, GAP, 0, 0), header_style="bold")
    for heading, is_number in headings:
        table.add_column(heading, justify="right" if is_number else "left", no_wrap=True, overflow="ellipsis")
    return table


def _flow(bytes_per_s: float | None) -> str:
    if bytes_per_s is None:
        return NONE
    if bytes_per_s < 1_000_000:
        return f"{bytes_per_s / 1024:.3g} KiB/s" if bytes_per_s >= 1 else "0"
    return f"{size(bytes_per_s)}/s"


def _short(bytes_per_s: float | None) -> str:
    """A number for a column whose heading has the unit, such as "14.6K"."""
    if bytes_per_s is None:
        return NONE
    number = bytes_per_s
    for letter in ("", "K", "M"):
        if number < 1000:
            return f"{number:.3g}{letter}"
        number /= 1024
    return f"{number:.3g}G"


def frame_json(view: View) -> dict[str, Any]:
    """The view as JSON, plus a list of the regions."""
    found = json_of_view(view)
    found["region_list"] = [
        {
            "id": item.id,
            "leader_store_id": item.leader_store_id or None,
            "keys": item.keys,
            "size_mib": item.size_mib,
            "keys_read": item.read_keys,
            "keys_written": item.written_keys,
            "state": _region_state(item, view),
        }
        for item in view.regions
    ]
    return found


def store_rows(view: View) -> Rows:
    """The stores as rows for programs: numbers have no units or commas, unknown values are empty."""
    stores = frame_json(view)["stores"]
    facts = ("id", "address", "state", "serves", "leaders", "regions", "lagging", "size_mib")
    *names, refusals = rates_json(_NO_RATES)
    table = Rows([Column(name) for name in (*facts, *names, "machine", refusals)])
    for store in stores:
        known = store["rates"] or {}
        values = [*(store[name] for name in facts), *(known.get(name) for name in names), store["machine"]]
        values.append(known.get(refusals))
        table.rows.append(["" if value is None else str(value) for value in values])
    return table


_NO_RATES = Rates(0, 0, 0, None, None, None, None, None, 0)
