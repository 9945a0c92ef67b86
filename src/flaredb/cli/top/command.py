"""``flaredb top``."""

import sys
from typing import TYPE_CHECKING

import click

from flaredb.cli.grammar import RootCommand, Session, pass_session
from flaredb.cli.terminal import open_console

if TYPE_CHECKING:
    from flaredb.status.poller import Poller, View

SORT_NAMES = ("id", "reads", "writes", "leaders", "regions", "lagging", "cpu")
KEY_WAIT_S = 0.1
ONCE_S_MAX = 2.0
"""Longest pause between the polls for a single frame. Rates need at least two polls."""

POLLS_MAX = 3
"""Maximum number of polls for a single frame: one more than needed, for a store whose first answer is slow."""


@click.command(cls=RootCommand, short_help="watch stores, regions, load and moves live")
@click.option("--once", is_flag=True, help="print one frame and exit; the default in a pipe")
@click.option("--sort", type=click.Choice(SORT_NAMES), default="id", show_default=True, help="order of the stores")
@click.option(
    "--interval",
    type=click.FloatRange(0.2, 3600),
    default=2.0,
    show_default=True,
    metavar="S",
    help="seconds between two updates",
)
@pass_session
def top(session: Session, once: bool, sort: str, interval: float) -> int:
    """Watch a cluster live: its health, each store's load, moves, contended keys, and the busiest clients and regions.

    A store's calls and bytes per second cover the last interval. A region's load is from its last report to PD.
    A machine's row has the sums of its stores, but the latency and CPU of the worst one.

    Press q to exit, s or S to sort the stores differently, and space to pause the display. The exit status of --once is
    that of flaredb status; otherwise 0.
    """
    from flaredb.status.poller import Poller

    poller = Poller(session.pd, lists_regions=True)
    if once or session.form not in ("", "table") or not sys.stdout.isatty():
        return _once(poller, interval, sort, session.form)
    return _live(poller, sort, interval)


def _once(poller: Poller, interval: float, sort: str, form: str) -> int:
    from flaredb.cli.output import show
    from flaredb.cli.top.frame import frame, frame_json, store_rows
    from flaredb.local.waiting import pause

    view = poller.poll()
    polls = 1
    while not _has_rates(view) and polls < POLLS_MAX:
        pause(min(interval, ONCE_S_MAX))
        view = poller.poll()
        polls += 1
    if form in ("json", "jsonl", "tsv"):
        show(form, frame_json(view), store_rows(view))
    else:
        console = open_console()
        if not console.is_terminal:
            # Output to a pipe or file must not be cut off at an assumed terminal width.
            console = open_console(width=max(console.width, 160))
        console.print(frame(view, sort, 1_000_000, console.width, is_terminal=sys.stdout.isatty()))
    return int(view.verdict.level)


def _has_rates(view: View) -> bool:
    """True if the rates of every answering store are known, or if there are no stores."""
    from flaredb.status.facts import Reach

    stores = view.facts.stores if view.facts is not None else ()
    return all(store.id in view.rates for store in stores if store.reach == Reach.ANSWERS) and not (
        stores and not view.rates
    )


def _live(poller: Poller, sort: str, interval: float) -> int:
    from rich.live import Live
    from rich.text import Text

    from flaredb.cli.top.frame import frame
    from flaredb.cli.top.keys import Keys
    from flaredb.status.poller import PollingThread

    console = open_console()
    held: View | None = None
    shown: object = None
    with (
        Keys() as keys,
        PollingThread(poller, interval) as polling,
        Live(Text("asking the cluster ..."), console=console, screen=True, auto_refresh=False) as live,
    ):
        live.refresh()
        while True:
            view = held or polling.view
            state = (view, sort, console.size)
            if view is not None and state != shown:
                width, height = console.size
                said = _help(sort, interval, held is not None)
                live.update(frame(view, sort, height, width, said), refresh=True)
                shown = state
            key = keys.wait(KEY_WAIT_S)
            if key in ("q", "Q", "\x1b"):
                return 0
            if key in ("s", "S"):
                at = SORT_NAMES.index(sort) + (1 if key == "s" else -1)
                sort = SORT_NAMES[at % len(SORT_NAMES)]
            elif key == " ":
                held = None if held else polling.view
                shown = None


def _help(sort: str, interval: float, is_held: bool) -> str:
    held = "paused; space resumes" if is_held else "space holds"
    return f"q quits   s sorts stores (by {sort})   {held}   every {interval:g} s"
