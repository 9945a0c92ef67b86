"""The verdict as text, as rows and as JSON."""

from collections.abc import Iterable, Iterator

from flaredb.cli.output import ADDRESS_LEGIBLE, Column, Facts, Table
from flaredb.model.limits import MIB
from flaredb.status.facts import ClusterFacts, StoreFacts
from flaredb.status.machines import STORES_LISTED_MAX, is_grouped
from flaredb.status.store_rows import Row, fitted, machine_rows, plain_rows
from flaredb.status.verdict import Level, Verdict
from flaredb.status.words import ago, count

LEVEL_STYLES = {Level.HEALTHY: "bold green", Level.DEGRADED: "bold yellow", Level.UNAVAILABLE: "bold red"}

COLUMNS = (
    Column("store", True),
    Column("address", may_wrap=True, legible=ADDRESS_LEGIBLE),
    Column("state"),
    Column("heard", True),
    Column("leaders", True),
    Column("regions", True),
    Column("lag", True),
    Column("MiB", True),
    Column("disk free", True),
)


def lines(verdict: Verdict) -> Iterator[tuple[str, str]]:
    """Pairs of text and rich style; the verdict's sentence comes first."""
    yield verdict.sentence, LEVEL_STYLES[verdict.level]
    survived = (verdict.survives_sentence, verdict.pd_sentence, verdict.hosts.sentence, verdict.zones.sentence)
    for text in (*survived, verdict.moving_sentence, verdict.backup_sentence):
        if text:
            yield text, ""
    for note in verdict.notes:
        yield note, "yellow"


def store_table(facts: ClusterFacts, verdict: Verdict, is_terminal: bool) -> Table:
    """The stores below their machines. Scripts get one row for each store, and no other."""
    if not (is_terminal and is_grouped(facts)):
        return _table(plain_rows(facts, verdict, {}))
    machines = machine_rows(facts, verdict, {})
    rows = fitted(machines, len(machines) + STORES_LISTED_MAX)
    hidden = len(facts.stores) + len(machines) - len(rows)
    return _table(rows, f"{count(hidden, 'store')} not listed: flaredb ctl store lists all" if hidden else "")


def _table(rows: Iterable[Row], note: str = "") -> Table:
    table = Table(COLUMNS, note=note)
    for row in rows:
        store = row.facts
        table.rows.append(
            [
                row.id_cell,
                row.address_cell,
                row.state,
                f"{ago(store.silent_s)} ago" if store.silent_s < 1e8 else "never",
                str(store.leaders),
                str(store.regions),
                str(store.pending),
                f"{store.size_mib:,}",
                disk(store),
            ]
        )
    return table


def facts_view(verdict: Verdict) -> Facts:
    """Names and values, for programs that do not read JSON."""
    counts = verdict.counts
    pairs = [
        ("verdict", verdict.level.name.lower()),
        ("sentence", verdict.sentence),
        ("survives_store_failures", str(verdict.survives)),
        ("survives", verdict.survives_sentence),
        *([("pd_survives", verdict.pd_sentence)] if verdict.pd_sentence else []),
        ("regions", str(counts.all)),
        ("regions_without_majority", str(counts.without_majority)),
        ("regions_without_leader", str(counts.without_leader)),
        ("regions_short_of_replicas", str(counts.short)),
        ("regions_lagging", str(counts.lagging)),
        ("regions_moving", str(verdict.moving)),
        ("moving", verdict.moving_sentence),
        *([("backup", verdict.backup_sentence)] if verdict.backup_sentence else []),
        ("remaining_s", "" if verdict.remaining_s is None else f"{verdict.remaining_s:.0f}"),
    ]
    for kind, found in (("host", verdict.hosts), ("zone", verdict.zones)):
        if found.sentence:
            pairs += [(f"survives_{kind}_failures", str(found.failures)), (f"survives_{kind}", found.sentence)]
    return Facts([*pairs, *(("note", note) for note in verdict.notes)])


def disk(store: StoreFacts) -> str:
    """The free disk space, such as "12.3 GiB (40%)"."""
    if not store.capacity_bytes:
        return ""
    share = 100 * store.available_bytes / store.capacity_bytes
    return f"{size(store.available_bytes)} ({share:.0f}%)"


def size(size_bytes: float) -> str:
    """A size with three digits and a unit, such as "1.2 GiB"."""
    number = size_bytes / MIB
    for unit in ("MiB", "GiB", "TiB"):
        if number < 1000:
            return f"{number:.3g} {unit}"
        number /= 1024
    return f"{number:.3g} PiB"
