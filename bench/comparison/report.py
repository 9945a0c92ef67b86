"""The table and the chart of a comparison (compare.py), from what results.json holds: ``python -m bench report``.

Every figure of a row is the median of its rounds; every ratio is the median of the rounds' ratios.
"""

from __future__ import annotations

import argparse
import json
import statistics
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from bench.harness.reporting import middle, rounded, with_spread

from flaredb.model.limits import MIB

RESULTS = Path(__file__).parents[1] / "results"


def write_report(found: dict[str, Any], directory: Path) -> str:
    """Write table.md and chart.svg beside results.json. Returns the table."""
    text = "\n".join(_parts(found)) + "\n"
    (directory / "table.md").write_text(text, encoding="utf-8")
    try:
        from bench.comparison.chart import draw
    except ImportError as error:
        return f"{text}\nno chart: {error}; pip install matplotlib (in the extra [bench])"
    draw(found, directory)
    return text


def _parts(found: dict[str, Any]) -> Iterable[str]:
    machine = found["machine"]
    yield "# FlareDB against etcd on the same machine\n"
    made = f"in {found['took_s']} s, {machine['date']}, commit {machine['commit']}"
    yield f"Made by `{found['command'].strip()}` {made}.\n"
    yield (
        f"{machine['cores']} cores ({machine['processor']}), {machine['memory_gib']} GiB, {machine['system']}, "
        f"fdatasync {machine['fsync_us']} us, load average before the run {machine['load_average']}. "
        f"Python {machine['python']}; {found['etcd'].replace(' Version:', '')}.\n"
    )
    yield (
        f"Three durable stores against three durable members; 128-byte values; {found['rounds']} rounds of "
        f"{found['seconds']:g} s, interleaved. FlareDB reads {found['reads']}. Ratios are FlareDB's figure divided by "
        "etcd's, medians over the rounds, with the lowest and highest round in brackets.\n"
    )
    yield from _database(found)
    if found["rows"]:
        yield "## Raw data\n"
        yield f"Load by the {found['generator']}, on three regions. Server CPU is that of the stores, without PD.\n"
        yield from _rows(found["rows"])
    yield from _memory(found.get("memory", []))
    yield from _recovery(found.get("recovery"))
    if found["commands"]:
        yield "[results.json](results.json) has each round's figures and the generator's commands."


_COLUMNS: tuple[tuple[str, str, Callable[[float], str]], ...] = (
    ("ops/s", "ops_per_s", lambda value: f"{value:,.0f}"),
    ("p50 ms", "p50_ms", lambda value: f"{value:.2f}"),
    ("p99 ms", "p99_ms", lambda value: f"{value:.2f}"),
    ("server CPU s/1,000", "server_cpu_s_per_1000", lambda value: f"{value:.4f}"),
)


def _database(found: dict[str, Any]) -> Iterable[str]:
    """A line for each workload and layout."""
    if not found.get("database"):
        return
    regions = ", and ".join(f"{count} with {layout}" for layout, count in found["database_regions"].items())
    yield "## The database\n"
    yield (
        "Load by one asyncio client (`flaredb.aio.open`; for etcd `bench/harness/etcd_client.py`), "
        "or by one Go program "
        f"with each side's official client. Server CPU includes PD. Regions at the end: {regions}.\n"
    )
    yield "| work | ops/s | etcd | ratio | p50 ms | etcd | longest ms | etcd | server CPU ratio |"
    yield "|---|" + "---:|" * 8
    for row in found["database"]:
        sides = row["ours"], row["theirs"]
        cells = [f"{middle(side, 'ops_per_s'):,.0f}" for side in sides] + [with_spread(row, "ops_per_s")]
        cells += [f"{middle(side, 'p50_ms'):.2f}" for side in sides]
        cells += [f"{max(run['max_ms'] for run in side):.0f}" for side in sides]
        yield f"| {row['name']} | {' | '.join(cells)} | {rounded(row, 'server_cpu_s_per_1000')[0]} |"
    yield ""


def _rows(rows: Sequence[dict[str, Any]]) -> Iterable[str]:
    yield "| work | | " + " | ".join(name for name, _, _ in _COLUMNS) + " | errors |"
    yield "|---|---|" + "---:|" * (len(_COLUMNS) + 1)
    for row in rows:
        yield from _pair(row)
    yield ""


def _pair(row: dict[str, Any]) -> Iterable[str]:
    """A workload's lines: FlareDB, etcd, and the ratios."""
    for who, side in (("FlareDB", row["ours"]), ("etcd", row["theirs"])):
        cells = [shown(middle(side, figure)) for _, figure, shown in _COLUMNS]
        errors = sum(each["errors"] + each["missing"] for each in side)
        yield f"| {row['name'] if who == 'FlareDB' else ''} | {who} | {' | '.join(cells)} | {errors} |"
    known = [any(each[figure] for each in row["theirs"]) for _, figure, _ in _COLUMNS]
    ratios = [with_spread(row, column[1]) if has else "" for column, has in zip(_COLUMNS, known, strict=True)]
    yield f"| | ratio | {' | '.join(ratios)} | |"


def _memory(entries: Sequence[dict[str, Any]]) -> Iterable[str]:
    if not entries:
        return
    yield "## Memory\n"
    yield "Resident memory of the three servers together, in MiB. FlareDB's PD is a process of its own.\n"
    yield "| when | FlareDB | its PD | etcd | ratio |\n|---|---:|---:|---:|---:|"
    for entry in entries:
        sizes = " | ".join(str(entry[who] // MIB) for who in ("flaredb", "pd", "etcd"))
        yield f"| {entry['when']} | {sizes} | {entry['flaredb'] / entry['etcd']:.1f} |"
    yield ""


def _recovery(kills: dict[str, list[float]] | None) -> Iterable[str]:
    if not kills:
        return
    yield "## SIGKILL of a leader\n"
    yield "Seconds until writes resume. Both have their default election timeouts.\n"
    yield "| | kills | median | longest |\n|---|---:|---:|---:|"
    for who, name in (("FlareDB", "flaredb"), ("etcd", "etcd")):
        yield f"| {who} | {len(kills[name])} | {statistics.median(kills[name]):.2f} | {max(kills[name]):.2f} |"
    yield ""


def main(argv: list[str]) -> None:
    """Rewrite the report from the saved results."""
    argparse.ArgumentParser(description=__doc__).parse_args(argv)
    print(write_report(json.loads((RESULTS / "results.json").read_text(encoding="utf-8")), RESULTS))
