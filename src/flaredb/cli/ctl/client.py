"""``flaredb ctl client``: who uses the stores, and limits for them."""

from dataclasses import asdict
from typing import Any

import click

from flaredb.cli.grammar import CommonGroup, Session, pass_session
from flaredb.cli.output import Column, Table
from flaredb.model.units import format_size, parse_size_bytes
from flaredb.status.clients import ClientLoad, busiest_clients, printable
from flaredb.status.store_pages import ask_stores, status_addresses

_HEADINGS = ("requests/s", "read B/s", "written B/s", "connections", "waiting", "limit requests/s", "limit B/s")


@click.group(cls=CommonGroup, short_help="clients: show the busiest, limit, unlimit")
def client() -> None:
    """Who uses the stores. NAME is the name in a client's certificate, an IP address, or anonymous.

    A change has exit status 1 if a store has not confirmed it.
    """


@client.command("show")
@pass_session
def show_clients(session: Session) -> None:
    """Show the busiest clients and all limits. Rates are sums over all stores; limits apply to each store."""
    pd = session.pd
    limits = {each.pop("client"): each for each in pd.get("/client-limits")}
    pages = ask_stores(status_addresses(pd.stores_if_any(), pd.hosts), "/clients", pd.tls)
    loads = {load.client: load for load in busiest_clients(pages.values())}
    loads |= {name: ClientLoad(name, limited=True) for name in limits if name not in loads}
    table = Table([Column("client"), *(Column(heading, is_number=True) for heading in _HEADINGS)])
    if silent := [str(store_id) for store_id, page in pages.items() if not page.answered]:
        table.note = (
            f"the clients of these stores are missing, because the stores did not report them: {', '.join(silent)}"
        )
    for name, load in loads.items():
        rates = (load.requests_per_s, load.bytes_read_per_s, load.bytes_written_per_s, load.connections, load.waiting)
        limit = limits.get(name, {})
        limited = (str(limit.get(field) or "") for field in ("requests_per_s", "bytes_per_s"))
        table.rows.append([printable(name), *(f"{rate:.0f}" for rate in rates), *limited])
    session.show([{**asdict(load), "limit": limits.get(name)} for name, load in loads.items()], table)


def _size(_context: click.Context, _option: click.Parameter, text: str | None) -> int:
    try:
        size_bytes = 0 if text is None else parse_size_bytes(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error
    if text is not None and not size_bytes:
        raise click.BadParameter("it must be above 0; `flaredb ctl client unlimit` removes a limit")
    return size_bytes


@client.command("limit")
@click.argument("name")
@click.option("--requests", type=click.IntRange(1), metavar="N", help="requests a second")
@click.option("--bytes", "size_bytes", callback=_size, metavar="SIZE", help="read and written a second, such as 10MiB")
@pass_session
def limit_client(session: Session, name: str, requests: int | None, size_bytes: int) -> int:
    """Slow NAME down to a rate at each store. It replaces an earlier limit of NAME."""
    rates = [f"{requests} requests"] * bool(requests) + [format_size(size_bytes)] * bool(size_bytes)
    if not rates:
        raise click.UsageError("give the rate with --requests, --bytes or both")
    body = {"client": name, "requests_per_s": requests or 0, "bytes_per_s": size_bytes}
    return _change(session, "set", body, f"{name} is limited to {' and '.join(rates)} a second at each store")


@client.command("unlimit")
@click.argument("name")
@pass_session
def unlimit_client(session: Session, name: str) -> int:
    """Remove the limit of NAME."""
    return _change(session, "lift", {"client": name}, f"{name} is no longer limited")


def _change(session: Session, order: str, body: dict[str, Any], done: str) -> int:
    answer = session.pd.post(f"/client-limits/{order}", body)
    late = ", ".join(map(str, answer["unconfirmed_stores"]))
    session.show(answer, f"{done}, except at these stores, which are unreachable: {late}" if late else done)
    return 1 if late else 0
