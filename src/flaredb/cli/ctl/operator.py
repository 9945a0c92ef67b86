"""``flaredb ctl operator``: shows PD's operators, the changes of regions, and adds or removes them."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import click

from flaredb.cli.ctl.operator_view import history_table, operator_facts, operator_table
from flaredb.cli.ctl.waiting import DEFAULT_TIMEOUT_S, order_and_wait
from flaredb.cli.flags import waiting_options
from flaredb.cli.grammar import ID, CommonGroup, Session, data_option, pass_session
from flaredb.cli.notation import KEYS
from flaredb.cli.output import Facts, Table
from flaredb.cli.terminal import echo

KINDS = ("admin", "leader", "region", "waiting")
POLICIES = ("scan", "approximate", "usekey")

wait_options = waiting_options("return when it is done; exit status 1 if it fails", DEFAULT_TIMEOUT_S)


@click.group(cls=CommonGroup, short_help="moves under way: show, add, remove")
def operator() -> None:
    """Operators: changes to regions that PD has ordered, in steps."""


@operator.command("show")
@click.argument("kinds", metavar="[KIND]...", nargs=-1, type=click.Choice(KINDS))
@pass_session
def show_operators(session: Session, kinds: tuple[str, ...]) -> None:
    """List the running operators. KIND is admin, leader, region or waiting."""
    _show(session, "/operators", [f"kind={kind}" for kind in kinds], operator_table)


@operator.command("check")
@click.argument("region_id", metavar="REGION", type=ID)
@pass_session
def check_operator(session: Session, region_id: int) -> None:
    """Show the progress or result of a region's newest operator."""
    _show(session, f"/operators/{region_id}", [], operator_facts)


@operator.command("history")
@click.argument("since_s", metavar="[SINCE]", type=click.IntRange(min=0), default=0)
@pass_session
def history(session: Session, since_s: int) -> None:
    """Operators that ended, since a time in unix seconds."""
    _show(session, "/operators/records", [f"from={since_s}"], history_table)


def _show(session: Session, path: str, options: list[str], view: Callable[[Any], Table | Facts]) -> None:
    """The JSON has PD's lines of text, as that of pd-ctl does. The other forms are made of PD's objects."""
    if session.form not in ("json", "jsonl"):
        objects = session.pd.get(f"{path}?{'&'.join([*options, 'object=true'])}")
        with suppress(KeyError, TypeError):  # TiKV's PD has other objects
            session.show(objects, view(objects))
            return
    lines = session.pd.get(f"{path}?{'&'.join(options)}") or []
    session.show(lines, lines if isinstance(lines, str) else "\n".join(lines))


@operator.command("remove")
@click.argument("region_id", metavar="REGION", type=ID)
@pass_session
def remove_operator(session: Session, region_id: int) -> None:
    """Stop the operator of a region; its finished steps stay, and a copy is aborted."""
    session.say(session.pd.delete(f"/operators/{region_id}"))


@operator.group("add", cls=CommonGroup)
def add() -> None:
    """Order a change to a region."""


def _order(name: str, text: str, **ids: str) -> None:
    """Make a command that adds an operator. ``ids`` has the order's fields and their names in the help."""

    def order(session: Session, /, wait: bool, timeout_s: float, **fields: int) -> None:
        give(session, {"name": name, **fields}, wait, timeout_s)

    command = wait_options(pass_session(order))
    for field, metavar in reversed(ids.items()):
        command = click.argument(field, metavar=metavar, type=ID)(command)
    add.command(name, help=text)(command)


_order(
    "add-peer",
    "Give a region another voter on a store, or promote its learner there.",
    region_id="REGION",
    store_id="STORE",
)
_order("add-learner", "Give a region a replica that does not vote, on a store.", region_id="REGION", store_id="STORE")
_order("remove-peer", "Take away the replica of a region that is on a store.", region_id="REGION", store_id="STORE")
_order("transfer-leader", "Make the replica on a store lead the region.", region_id="REGION", to_store_id="STORE")
_order(
    "transfer-peer",
    "Move a replica of a region from one store to another.",
    region_id="REGION",
    from_store_id="FROM",
    to_store_id="TO",
)
_order(
    "merge-region",
    "Merge a region into one that begins where it ends, or ends where it begins.",
    source_region_id="REGION",
    target_region_id="NEIGHBOUR",
)
_order("scatter-region", "Scatter a region. Its replicas go to whichever stores have the fewest.", region_id="REGION")


@add.command("split-region")
@click.argument("region_id", metavar="REGION", type=ID)
@click.option("--policy", type=click.Choice(POLICIES), help="how to choose the split key  [default: scan]")
@click.option("--keys", type=KEYS, metavar="K1,K2", help="split at these keys (policy usekey)")
@data_option
@wait_options
@pass_session
def split_region(
    session: Session, region_id: int, policy: str | None, keys: tuple[bytes, ...] | None, wait: bool, timeout_s: float
) -> None:
    """Split a region in half, or at given keys."""
    if (policy or "usekey") != "usekey" and keys:
        raise click.UsageError(f"--policy={policy} finds the keys itself: leave out --keys, or write --policy=usekey")
    if policy == "usekey" and not keys:
        raise click.UsageError("--policy=usekey needs --keys: where to cut, such as --keys=m,hex:00ff")
    body: dict[str, Any] = {
        "name": "split-region",
        "region_id": region_id,
        "policy": "usekey" if keys else policy or "scan",
        "keys": [session.stored_key(key).hex() for key in keys or ()],
    }
    give(session, body, wait, timeout_s)


def give(session: Session, body: dict[str, Any], wait: bool, timeout_s: float) -> None:
    """Add an operator; with ``wait`` return only after it has succeeded.

    Errors: CtlFailed if it ends without success, or not in time.
    """
    if not wait:
        answer = session.pd.post("/operators", body)
        if isinstance(answer, str) and " Warning: " in answer:
            answer, _, warning = answer.partition(" Warning: ")
            echo(f"flaredb: warning: {warning}", err=True)
        session.say(answer)
        return
    session.say(order_and_wait(session.pd, body, timeout_s))
