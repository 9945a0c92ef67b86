"""``flaredb status``."""

import sys
import time
from typing import TYPE_CHECKING

import click

from flaredb.cli.grammar import RootCommand, Session, pass_session
from flaredb.cli.terminal import echo, open_console

if TYPE_CHECKING:
    from rich.console import Console

    from flaredb.status.facts import ClusterFacts
    from flaredb.status.verdict import Verdict

WATCH_S = 2.0


@click.command(cls=RootCommand, short_help="show the cluster's health, and what failures it survives")
@click.option("--watch", is_flag=True, help=f"every {WATCH_S:g} s until Ctrl-C; in a pipe, a line upon each change")
@pass_session
def status(session: Session, watch: bool) -> int:
    """Show the cluster's health, which failures it survives, moving replicas, and its machines and stores.

    The exit status is 0 if the cluster is healthy, 1 if it is degraded (everything serves, but something is missing),
    and 2 if some regions cannot serve, or PD does not answer.
    """
    session.pd  # noqa: B018  # refuse an invalid address before anything else
    if not watch:
        facts, verdict = assess(session)
        _print(session, facts, verdict)
        return int(verdict.level)
    return _watch(session)


def assess(session: Session) -> tuple[ClusterFacts | None, Verdict]:
    """Collect the facts and judge them. The facts are None if PD does not answer."""
    from flaredb.status.gather import check_health
    from flaredb.status.pd_http import PdRefused, PdUnreachable
    from flaredb.status.verdict import unreachable

    try:
        return check_health(session.pd)
    except (PdUnreachable, PdRefused) as error:
        return None, unreachable(str(error))


def _print(session: Session, facts: ClusterFacts | None, verdict: Verdict) -> None:
    from flaredb.cli.output import chosen, show
    from flaredb.cli.status import view
    from flaredb.status.json_view import json_view

    if chosen(session.form) != "table":
        show(session.form, json_view(facts, verdict), view.facts_view(verdict))
        return

    _print_lines(open_console(), verdict)
    if facts is not None and facts.stores:
        echo()
        show("table", None, view.store_table(facts, verdict, sys.stdout.isatty()))


def _print_lines(console: Console, verdict: Verdict) -> None:
    from rich.text import Text

    from flaredb.cli.status.view import lines

    for text, style in lines(verdict):
        head, colon, rest = text.partition(":")
        if style.startswith("bold"):
            shown = Text.assemble((head + colon, style), rest)
        else:
            shown = Text(text, style=style)
        console.print(shown, soft_wrap=not console.is_terminal)


def _watch(session: Session) -> int:
    """Print the state again and again until Ctrl-C."""
    from flaredb.local.waiting import pause

    said = ""
    while True:
        facts, verdict = assess(session)
        if sys.stdout.isatty() and session.form in ("", "table"):
            click.clear()
            echo(f"{time.strftime('%H:%M:%S')}  every {WATCH_S:g} s, Ctrl-C quits\n")
            _print(session, facts, verdict)
        elif session.form:
            _print(session, facts, verdict)
        elif verdict.sentence != said:
            echo(f"{time.strftime('%H:%M:%S')}\t{verdict.sentence}")
            said = verdict.sentence
        sys.stdout.flush()
        pause(WATCH_S)
