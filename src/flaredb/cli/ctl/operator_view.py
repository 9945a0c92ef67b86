"""Shows PD's operator objects as tables and as names and values."""

from datetime import UTC, datetime
from typing import Any

from flaredb.cli.output import Column, Facts, Table

Operator = dict[str, Any]
_NAMES = (Column("region", True), Column("operator"), Column("does", may_wrap=True))


def operator_table(operators: list[Operator]) -> Table:
    """A table of running operators."""
    columns = [*_NAMES, Column("step", True), Column("now", may_wrap=True), Column("age", True)]
    table = Table(columns, note="" if operators else "no operator is running")
    for each in operators:
        step, steps = each["current_step"], each["steps"]
        age = duration_text(_seconds(each["create_time"], datetime.now(UTC).isoformat()))
        table.rows.append([*_names(each), _progress(each), steps[step] if step < len(steps) else "", age])
    return table


def history_table(operators: list[Operator]) -> Table:
    """A table of operators that have ended."""
    columns = [*_NAMES, Column("ended", may_wrap=True, legible=22)]
    table = Table(columns, note="" if operators else "no operator has finished")
    for each in operators:
        outcome = ": ".join(filter(None, (each["status"], each["reason"]))).lower()
        took_s = _seconds(each["start_time"], each["finish_time"] or each["start_time"])
        table.rows.append([*_names(each), f"{outcome} after {took_s:g}s"])
    return table


def operator_facts(operator: Operator) -> Facts:
    """The state of an operator as names and values."""
    pairs = [
        ("region", str(operator["region_id"])),
        ("operator", operator["desc"]),
        ("status", operator["status"].lower()),
        *([("reason", operator["reason"])] if operator["reason"] else []),
        ("kind", operator["kind"]),
        ("does", operator["brief"]),
        ("created", operator["create_time"] if operator["steps"] else ""),  # one that waits has no plan yet
        ("steps done", _progress(operator)),
    ]
    done, is_running = operator["current_step"], operator["status"] == "RUNNING"
    for number, step in enumerate(operator["steps"]):
        mark = "done" if number < done else "now" if number == done and is_running else "to do"
        pairs.append((f"step {number + 1}", f"{step} ({mark})"))
    return Facts(pairs)


def _names(operator: Operator) -> list[str]:
    return [str(operator["region_id"]), operator["desc"], operator["brief"]]


def _progress(operator: Operator) -> str:
    return f"{min(operator['current_step'], len(operator['steps']))}/{len(operator['steps'])}"


def _seconds(start: str, end: str) -> float:
    return max(0.0, (datetime.fromisoformat(end) - datetime.fromisoformat(start)).total_seconds())


def duration_text(seconds: float) -> str:
    """A duration such as "9s", "2m05s" or "3h07m"."""
    whole = int(seconds)
    if whole < 60:
        return f"{whole}s"
    minutes, rest = divmod(whole, 60)
    return f"{minutes}m{rest:02}s" if minutes < 60 else f"{minutes // 60}h{minutes % 60:02}m"
