"""``flaredb doctor``."""

from pathlib import Path
from typing import TYPE_CHECKING

import click

from flaredb.cli.grammar import RootCommand, Session, pass_session
from flaredb.cli.terminal import echo, open_console

if TYPE_CHECKING:
    from flaredb.cli.doctor.findings import Finding

_WORDS = {0: ("ok", "green"), 1: ("warning", "yellow"), 2: ("problem", "bold red")}


@click.command(cls=RootCommand, short_help="find what is wrong, and how to fix it")
@click.option("--config", type=click.Path(path_type=Path), metavar="FILE", help="of a store or PD: its ports too")
@click.option("--data-dir", type=click.Path(path_type=Path), metavar="DIR", help="measure this directory's disk")
@pass_session
def doctor(session: Session, config: Path | None, data_dir: Path | None) -> int:
    """Find what is wrong, and how to fix it.

    On this machine, it checks versions, file limits, the disk, its sync time and the clock. With --config, it also
    checks the ports and addresses in that file. In the cluster, it checks that PD and every store can be reached,
    their versions, the round trips between stores, and whether stores are fully busy beside idle cores.

    Each finding says what to do about it. The exit status is 0 if all is well, 1 with warnings, 2 with problems.
    """
    from flaredb.cli.doctor.examine import examine
    from flaredb.cli.doctor.findings import worst
    from flaredb.cli.output import Column, Table, chosen, show

    findings: list[Finding] = []
    is_for_people = chosen(session.form) == "table"
    urls = session.addresses if session.is_database else session.urls
    for finding in examine(config, data_dir, urls, session.is_database and "," not in urls):
        findings.append(finding)
        if is_for_people:
            _print(finding)
    if is_for_people:
        _print_end(findings)
    else:
        table = Table([Column("severity"), Column("check"), Column("finding"), Column("fix")])
        table.rows = [[_WORDS[item.severity][0], item.check, item.what, item.fix] for item in findings]
        rows = [
            {"severity": _WORDS[item.severity][0], "check": item.check, "finding": item.what, "fix": item.fix}
            for item in findings
        ]
        show(session.form, {"verdict": _WORDS[worst(findings)][0], "findings": rows}, table)
    return int(worst(findings))


def _print(finding: Finding) -> None:
    from rich.padding import Padding
    from rich.table import Table
    from rich.text import Text

    console = open_console()
    word, style = _WORDS[finding.severity]
    label = "fix: " if finding.severity else "advice: "
    if not console.is_terminal:
        echo(f"{word:<8} {finding.check:<10} {finding.what}")
        if finding.fix:
            echo(f"{'':<20}{label}{finding.fix}")
        return
    line = Table.grid(padding=(0, 1, 0, 0))
    line.add_column(width=8)
    line.add_column(width=10)
    line.add_column()
    line.add_row(Text(word, style=style), Text(finding.check, style="dim"), Text(finding.what))
    if finding.fix:
        line.add_row("", "", Text.assemble((label, "bold"), finding.fix))
    console.print(Padding(line, 0))


def _print_end(findings: list[Finding]) -> None:
    from flaredb.status.words import count

    problems = sum(finding.severity == 2 for finding in findings)
    warnings = sum(finding.severity == 1 for finding in findings)
    parts = [count(number, noun) for number, noun in ((problems, "problem"), (warnings, "warning")) if number]
    echo(f"\n{' and '.join(parts) or 'All is well'}.")
