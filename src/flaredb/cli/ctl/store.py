"""``flaredb ctl store``: shows stores and their states, removes them, and sets their labels, weights and limits."""

import re
from collections.abc import Mapping
from typing import Any

import click

from flaredb.cli import completion
from flaredb.cli.flags import waiting_options
from flaredb.cli.grammar import ID, CommonGroup, Session, pass_session
from flaredb.cli.output import ADDRESS_LEGIBLE, Column, Facts, Table
from flaredb.cli.terminal import echo
from flaredb.status.pd_answers import (
    Store,
    encode_stores,
)
from flaredb.status.pd_http import PdRefused

STATES = ("up", "offline", "tombstone", "disconnected", "down")
LIMIT_KINDS = ("add-peer", "remove-peer")
DRAIN_TIMEOUT_S = 86_400.0


@click.group(cls=CommonGroup, short_help="stores: show, drain, label, limit")
def store() -> None:
    """Show and manage stores. Without a command, list all stores; with an id, show that one."""


@store.command("show")
@click.argument("store_id", metavar="[ID]", type=ID, required=False)
@pass_session
def show_store(session: Session, store_id: int | None) -> None:
    """All stores that were not removed, or one."""
    if store_id is None:
        _show_list(session, session.pd.stores(), "no store has joined yet")
    else:
        answer = session.pd.store(store_id)
        session.show(answer.raw, _facts(answer))


@store.command("check")
@click.argument("state", type=click.Choice(STATES, case_sensitive=False))
@pass_session
def check(session: Session, state: str) -> None:
    """Stores in a state, tombstones too."""
    _show_list(session, session.pd.stores_in(state), f"no store is {state}")


@store.command("delete")
@click.argument("words", metavar="ID", nargs=-1, required=True, shell_complete=completion.stores)
@waiting_options("return when it is a tombstone: all its replicas are elsewhere", DRAIN_TIMEOUT_S)
@click.option("--yes", is_flag=True, help="remove it even if the cluster then survives fewer failures")
@pass_session
def delete(session: Session, words: tuple[str, ...], wait: bool, timeout_s: float, yes: bool) -> None:
    """Drain a store. Its replicas move to others, then it is a tombstone and may be stopped.

    ID may be "addr HOST:PORT" too.
    """
    from flaredb.cli.ctl.removals import confirm_drain

    store_id = _store_id(session, words)
    if not yes:
        confirm_drain(session.pd, store_id)
    answer = session.pd.delete(f"/store/{store_id}")
    if not wait:
        session.say(answer)
        return
    from flaredb.cli.ctl.waiting import told, wait_for_tombstone

    try:
        with told(store_id) as tell:
            found = wait_for_tombstone(session.pd, store_id, timeout_s, tell)
    except KeyboardInterrupt:
        echo(f"flaredb: the drain continues; cancel it with store cancel-delete {store_id}", err=True)
        raise
    session.show(found, f"store {store_id} is a tombstone: it has no replicas left and can be stopped")


@store.command("cancel-delete")
@click.argument("words", metavar="ID", nargs=-1, required=True, shell_complete=completion.stores)
@pass_session
def cancel_delete(session: Session, words: tuple[str, ...]) -> None:
    """Stop a drain. The store is Up again. ID may be "addr HOST:PORT" too."""
    store_id = _store_id(session, words)
    found = session.pd.store(store_id)
    if not found.is_draining:
        raise PdRefused(400, f"store {store_id} is {found.state}, not Offline: there is no drain to cancel")
    session.say(session.pd.post(f"/store/{store_id}/state?state=Up"))


_LABEL_COMMA = re.compile(r",\s*(?=[^,=]+=)")
"""Separates labels that are written as for --labels: zone=east,host=h1."""


@store.command("label")
@click.argument("store_id", metavar="ID", type=ID)
@click.argument("labels", metavar="KEY=VALUE...", nargs=-1, required=True)
@click.option("-r", "--rewrite", is_flag=True, help="drop the labels that are not named")
@click.option("-d", "--delete", "drop", is_flag=True, help="drop the labels whose KEYs are named")
@pass_session
def label(session: Session, store_id: int, labels: tuple[str, ...], rewrite: bool, drop: bool) -> None:
    """Label a store, such as zone=east host=h1, or zone=east,host=h1."""
    if drop:
        for key in labels:
            session.say(session.pd.delete(f"/store/{store_id}/label", key))
        return
    pairs = [part.partition("=") for text in labels for part in _LABEL_COMMA.split(text)]
    for key, equals, value in pairs:
        if not (key and equals and value):
            raise click.UsageError(f'"{key}{equals}{value}" is not a label: write KEY=VALUE, such as zone=east')
    query = "?force=true" if rewrite else ""
    session.say(session.pd.post(f"/store/{store_id}/label{query}", {key: value for key, _, value in pairs}))


@store.command("weight")
@click.argument("store_id", metavar="ID", type=ID)
@click.argument("leader", metavar="LEADER", type=click.FloatRange(min=0))
@click.argument("region", metavar="REGION", type=click.FloatRange(min=0))
@pass_session
def weight(session: Session, store_id: int, leader: float, region: float) -> None:
    """Set a store's share of the load. LEADER weights its leaders, and REGION its data; the default is 1."""
    session.say(session.pd.post(f"/store/{store_id}/weight", {"leader": leader, "region": region}))


@store.command("limit")
@click.argument("words", metavar="[ID|all RATE] [add-peer|remove-peer]", nargs=-1, shell_complete=completion.stores)
@pass_session
def limit(session: Session, words: tuple[str, ...]) -> None:
    """Limit how fast replicas are added and removed. RATE is replicas per minute; without it, show the limits."""
    rest = list(words)
    kind = rest.pop() if rest and rest[-1] in LIMIT_KINDS else ""
    if not rest:
        _show_limits(session, session.pd.get(f"/stores/limit?type={kind}" if kind else "/stores/limit"))
        return
    if len(rest) != 2 or not (rest[0] == "all" or rest[0].isdigit()):
        raise click.UsageError("write store limit, or store limit ID RATE [add-peer|remove-peer], or all for ID")
    try:
        rate = float(rest[1])
    except ValueError as error:
        raise click.UsageError(f'"{rest[1]}" is not a rate: write peers per minute, such as 15') from error
    body = {"rate": rate, **({"type": kind} if kind else {})}
    session.say(session.pd.post("/stores/limit" if rest[0] == "all" else f"/store/{rest[0]}/limit", body))


@store.command("remove-tombstone")
@pass_session
def remove_tombstone(session: Session) -> None:
    """Forget the stores that were removed."""
    session.say(session.pd.delete("/stores/remove-tombstone"))


def _store_id(session: Session, words: tuple[str, ...]) -> int:
    """The store id given as "4" or as "addr HOST:PORT"."""
    if len(words) == 1 and words[0].isdigit():
        return int(words[0])
    if len(words) != 2 or words[0] != "addr":
        raise click.UsageError(f'"{" ".join(words)}" is not a store: write its id, or addr HOST:PORT')
    for item in session.pd.stores():
        if item.shown_address == words[1]:
            return item.id
    raise PdRefused(404, f"no store has the address {words[1]}: list the stores with flaredb ctl store")


def _show_list(session: Session, stores: list[Store], none: str) -> None:
    table = Table(
        [
            Column("store", True),
            Column("address", may_wrap=True, legible=ADDRESS_LEGIBLE),
            Column("state"),
            Column("leaders", True),
            Column("regions", True),
            Column("MiB", True),
            Column("free", True),
            Column("uptime", True),
            Column("labels", may_wrap=True),
        ],
        note="" if stores else none,
    )
    for item in sorted(stores, key=lambda item: item.id):
        table.rows.append(
            [
                str(item.id),
                item.shown_address,
                item.state,
                str(item.leaders),
                str(item.regions),
                str(item.region_mib),
                item.available,
                _uptime(item.uptime),
                _labels(item),
            ]
        )
    session.show(encode_stores(stores), table)


def _facts(item: Store) -> Facts:
    pairs = [
        ("store", str(item.id)),
        ("address", item.shown_address),
        ("state", item.state),
        ("version", item.version),
        ("labels", _labels(item)),
        ("peer address", item.peer_address),
        ("status address", item.status_address),
        ("leaders", f"{item.leaders} ({item.leader_mib} MiB)"),
        ("regions", f"{item.regions} ({item.region_mib} MiB)"),
        ("weights", f"leader {item.leader_weight:g}, region {item.region_weight:g}"),
        ("disk", f"{item.used} used, {item.available} available, of {item.capacity}"),
        ("started", item.started_at),
        ("last heartbeat", item.heard_at),
    ]
    counts = {
        "learners": item.learners,
        "pending peers": item.pending_peers,
        "sending snaps": item.sending_snapshots,
        "receiving snaps": item.receiving_snapshots,
    }
    pairs += [(name, str(number)) for name, number in counts.items() if number]
    if item.is_busy:
        pairs.append(("busy", "yes"))
    return Facts([(name, value) for name, value in pairs if value])


def _show_limits(session: Session, answer: Mapping[str, Any]) -> None:
    table = Table([Column("store", True), *(Column(kind, True) for kind in LIMIT_KINDS)])
    for store_id, rates in sorted(answer.items(), key=lambda entry: int(entry[0])):
        table.rows.append([store_id, *(f"{rates[kind]:g}" if kind in rates else "" for kind in LIMIT_KINDS)])
    session.show(answer, table)


def _labels(item: Store) -> str:
    return ",".join(f"{key}={value}" for key, value in item.labels.items())


def _uptime(text: str) -> str:
    """Cut the fraction of a second that Go writes, as in "1h2m3.9s"."""
    whole, dot, _ = text.partition(".")
    return f"{whole}s" if dot else text
