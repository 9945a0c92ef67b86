"""``flaredb ctl cluster``, ``health``, ``ping`` and ``ready``."""

import time
from http.client import HTTPException

import click

from flaredb.cli.grammar import CommonCommand, CommonGroup, Session, pass_session
from flaredb.cli.output import Column, Facts, Table

READY_SECONDS_MAX = 5.0


@click.group(cls=CommonGroup, short_help="the cluster's id and size")
def cluster() -> None:
    """The cluster's id, and how many replicas its regions should have."""


@cluster.command("show", hidden=True)
@pass_session
def show_cluster(session: Session) -> None:
    """The cluster's id, and how many replicas its regions should have."""
    answer = session.pd.cluster()
    pairs = [("cluster id", str(answer.id)), ("replicas", str(answer.replicas or ""))]
    session.show(answer.raw, Facts(pairs))


@cluster.command("status")
@pass_session
def cluster_status(session: Session) -> None:
    """Whether the cluster has regions, and since when."""
    answer = session.pd.bootstrap()
    pairs = [
        ("bootstrapped", "yes" if answer.is_done else "no"),
        *([("since", answer.since)] if answer.is_done else []),
    ]
    session.show(answer.raw, Facts(pairs))


REMOVED = 410
"""The HTTP status at the address of a store that was removed. It counts only if all were."""


@click.command(cls=CommonCommand, short_help="whether PD's members are healthy")
@pass_session
def health(session: Session) -> int:
    """Whether PD's members are healthy; exit status 1 if one is not."""
    answer = session.pd.health()
    table = Table([Column("id", True), Column("name"), Column("address"), Column("health")])
    for item in answer:
        addresses = ",".join(item.client_urls)
        table.rows.append([str(item.id), item.name, addresses, item.state])
    session.show([item.raw for item in answer], table)
    return 0 if all(item.state == "well" for item in answer) else 1


@click.command(cls=CommonCommand, short_help="how long PD takes to answer")
@pass_session
def ping(session: Session) -> None:
    """How long PD takes to answer."""
    began_s = time.monotonic()
    session.pd.get("/ping")
    took_ms = (time.monotonic() - began_s) * 1_000
    session.show({"time_ms": round(took_ms, 3)}, f"PD answers in {took_ms:.1f} ms")


@click.command(cls=CommonCommand, short_help="whether a process serves")
@click.argument("addresses", metavar="HOST:PORT...", nargs=-1, required=True)
@click.option("--all", "with_others", is_flag=True, help="given the first store of --processes, ask the others too")
@pass_session
def ready(session: Session, addresses: tuple[str, ...], with_others: bool) -> int:
    """Whether a store, at its status address, or a member of PD serves; exit status 1 if not.

    For health checks of containers. A store serves if all its regions have a leader and its voting replicas have caught
    up, a member of PD if PD has a leader. Of several addresses the first that answers counts.
    """
    why, is_ready = "", False
    for first in addresses:
        address = first
        try:
            status, text = REMOVED, ""
            for address in _stores_from(session, first) if with_others else [first]:
                answer = _ask(session, address, "/ready")
                if answer[0] != REMOVED or status == REMOVED:
                    status, text, judged = *answer, address
                if status not in (200, REMOVED):
                    break
            address = judged
        except (OSError, HTTPException) as error:
            why = f"no answer: {error or type(error).__name__}"
            if address == first:
                continue
        else:
            why, is_ready = text or "ready", status == 200
        break
    session.show({"ready": is_ready, "why": why}, f"{address}: {why}")
    return 0 if is_ready else 1


def _stores_from(session: Session, first: str) -> list[str]:
    """The status addresses of all stores that run under one command with that at ``first``. Errors: as ``_ask``."""
    import json

    status, text = _ask(session, first, "/config")
    if status not in (200, 404):  # PD has no such page
        raise HTTPException(text)
    config = json.loads(text) if status == 200 else {}
    if config.get("processes", 0) in (0, 1, "auto"):  # each of several stores knows their number
        return [first]
    from flaredb.model.sections import build
    from flaredb.server.settings.addresses import shifted
    from flaredb.server.settings.settings import StoreSettings

    addresses = {name: value for name, value in config["server"].items() if name.endswith("addr")}
    offsets = build(StoreSettings, {"server": addresses}).port_offsets(config["processes"])
    return [shifted(first, offset, "HOST:PORT") for offset in offsets]


def _ask(session: Session, address: str, path: str) -> tuple[int, str]:
    """The answer's status and text. Errors: ConfigError, OSError, HTTPException."""
    from flaredb.model.address import Address
    from flaredb.model.errors import ConfigError
    from flaredb.security.dialling import http_connection

    try:
        connection = http_connection(Address.parse(address), READY_SECONDS_MAX, session.pd.tls)
    except ValueError as error:
        raise ConfigError(str(error)) from error
    try:
        connection.request("GET", path, headers={"Connection": "close"})
        answer = connection.getresponse()
        return answer.status, answer.read().decode(errors="replace").strip()
    finally:
        connection.close()
