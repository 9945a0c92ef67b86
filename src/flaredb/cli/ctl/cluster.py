"""``flaredb ctl cluster``, ``health``, ``ping`` and ``ready``."""

from __future__ import annotations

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
@pass_session
def ready(session: Session, addresses: tuple[str, ...]) -> int:
    """Whether a store, at its status address, or a member of PD serves; exit status 1 if not.

    For health checks of containers. A store serves if all its regions have a leader, a member of PD if PD has one.
    Of several addresses the first that answers counts.
    """
    why, is_ready = "", False
    for address in addresses:
        try:
            status, text = _ask_whether_ready(session, address)
        except (OSError, HTTPException) as error:
            why = f"no answer: {error or type(error).__name__}"
        else:
            why, is_ready = text or "ready", status == 200
            break
    session.show({"ready": is_ready, "why": why}, f"{address}: {why}")
    return 0 if is_ready else 1


def _ask_whether_ready(session: Session, address: str) -> tuple[int, str]:
    """The answer's status and text. Errors: ConfigError, OSError, HTTPException."""
    from flaredb.model.address import Address
    from flaredb.model.errors import ConfigError
    from flaredb.security.dialling import http_connection

    try:
        connection = http_connection(Address.parse(address), READY_SECONDS_MAX, session.pd.tls)
    except ValueError as error:
        raise ConfigError(str(error)) from error
    try:
        connection.request("GET", "/ready", headers={"Connection": "close"})
        answer = connection.getresponse()
        return answer.status, answer.read().decode(errors="replace").strip()
    finally:
        connection.close()
