"""Shows operators as tables and as names and values."""

from __future__ import annotations

from datetime import UTC, datetime

from flaredb.cli.output import Column, Facts, Table
from flaredb.status.operator_line import moment_of, parse_operator, status_of


def operator_table(lines: list[str]) -> Table:
    """A table of the running operators; a line of unknown form is shown as it is."""
    table = Table(
        [
            Column("region", True),
            Column("operator"),
            Column("does", may_wrap=True),
            Column("step", True),
            Column("now", may_wrap=True),
            Column("age", True),
        ],
        note="" if lines else "no operator is running",
    )
    for text in lines:
        view = parse_operator(text)
        if view is None:
            table.rows.append(["", text, "", "", "", ""])
        else:
            row = [view.region_id, view.name, view.brief, view.progress, view.now, _age(view.created)]
            table.rows.append(row)
    return table


def operator_facts(text: str) -> Facts | str:
    """The state of an operator as names and values."""
    status, line, reason = status_of(text)
    view = parse_operator(line)
    if view is None:
        return text
    pairs = [
        ("region", view.region_id),
        ("operator", view.name),
        ("status", status.lower()),
        *([("reason", reason)] if reason else []),
        ("kind", view.kind),
        ("does", view.brief),
        ("created", view.created if view.steps else ""),  # one that waits has no plan yet
        ("steps done", view.progress),
    ]
    running = status == "RUNNING"
    for number, step in enumerate(view.steps):
        mark = "done" if number < view.step else "now" if number == view.step and running else "to do"
        pairs.append((f"step {number + 1}", f"{step} ({mark})"))
    return Facts(pairs)


def _age(created: str) -> str:
    at = moment_of(created)
    return duration_text(max(0.0, (datetime.now(UTC) - at).total_seconds())) if at else ""


def duration_text(seconds: float) -> str:
    """A duration such as "9s", "2m05s" or "3h07m"."""
    whole = int(seconds)
    if whole < 60:
        return f"{whole}s"
    minutes, rest = divmod(whole, 60)
    return f"{minutes}m{rest:02}s" if minutes < 60 else f"{minutes // 60}h{minutes % 60:02}m"
