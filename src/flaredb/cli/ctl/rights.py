"""``flaredb ctl rights``: which clients may read and write which keys."""

from typing import Any

import click

from flaredb.cli.grammar import CommonGroup, Session, pass_session
from flaredb.cli.notation import KEY
from flaredb.cli.output import Column, Table, chosen
from flaredb.cli.terminal import echo
from flaredb.model.keys import format_key
from flaredb.model.notation import readable_key
from flaredb.status.pd_http import PdRefused
from flaredb.status.words import named

_PREFIX = click.option(
    "--prefix", "prefixes", type=KEY, multiple=True, metavar="P", help="the keys that begin with P; '' for all"
)
_GC = click.option("--gc", is_flag=True, help="moving the GC safe point, with all locks and barriers")


@click.group(cls=CommonGroup, short_help="rights by prefix: show, grant, revoke, enable")
def rights() -> None:
    """Which clients may read and write which keys. NAME is the common name of a client's certificate.

    Operators and nodes may do everything. A change has exit status 1 if a store has not confirmed it, or if NAME keeps
    access that it should take away.
    """


@rights.command("show")
@pass_session
def show_rights(session: Session) -> None:
    """The grants, and whether they are enforced. A client that may not read all keys sees only its own."""
    try:
        answer = session.pd.get("/rights")
    except PdRefused as error:
        if error.status != 403:
            raise
        answer = session.pd.get("/rights/own")
    table = Table([Column("name"), Column("prefix"), Column("right"), Column("enforced")])
    if conflicts := answer.get("conflicts"):
        table = Table([*table.columns, Column("held by")])
        for side in (*conflicts, answer):
            holder = "PD" if side is answer else named("store", side["stores"])
            table.rows += [[*row, holder] for row in _rows(session.form, side) or [["", "", "", _enforced(side)]]]
        table.note = "these rights conflict: choose one side with flaredb ctl rights settle"
    else:
        table.rows += _rows(session.form, answer)
        if late := answer.get("unconfirmed_stores"):
            table.note = f"other rights may be in force at {named('store', late)}, from which PD has no confirmation"
    nothing = f"nothing is granted{' to this client' * ('name' in answer)}; rights are {_state(answer['enabled'])}"
    session.show(answer, table if table.rows else "; ".join(filter(None, (nothing, table.note))))


def _rows(form: str, side: dict[str, Any]) -> list[list[str]]:
    rows = []
    for grant in side["grants"]:
        for each in grant["prefixes"]:
            right = "read, write" if each["write"] else "read"
            prefix = bytes.fromhex(each["prefix"])
            cell = readable_key(prefix, alone=True) if chosen(form) == "table" else format_key(prefix)
            rows.append([grant["name"], cell, right, _enforced(side)])
        if grant["gc"]:
            rows.append([grant["name"], "", "gc", _enforced(side)])
    return rows


def _enforced(side: dict[str, Any]) -> str:
    return "yes" if side["enabled"] else "no"


@rights.command("grant")
@click.argument("name")
@_PREFIX
@click.option("--write", is_flag=True, help="writing as well as reading")
@_GC
@pass_session
def grant_rights(session: Session, name: str, prefixes: tuple[bytes, ...], write: bool, gc: bool) -> int:
    """Let NAME read the keys with a prefix, or read and write them. It replaces an earlier grant of that prefix."""
    if not prefixes and (write or not gc):
        raise click.UsageError("give the keys with --prefix; --prefix '' means all keys")
    body = {"name": name, "prefixes": [prefix.hex() for prefix in prefixes], "write": write, "gc": gc}
    return _change(session, "grant", body, "granted")


@rights.command("revoke")
@click.argument("name")
@_PREFIX
@_GC
@pass_session
def revoke_rights(session: Session, name: str, prefixes: tuple[bytes, ...], gc: bool) -> int:
    """Revoke grants of NAME; without options, all of them."""
    body = {"name": name, "prefixes": [prefix.hex() for prefix in prefixes], "gc": gc}
    return _change(session, "revoke", body, "revoked")


@rights.command("enable")
@pass_session
def enable_rights(session: Session) -> int:
    """Allow clients only what is granted to them. It needs TLS."""
    return _change(session, "enable", {}, f"rights are {_state(True)}")


@rights.command("disable")
@pass_session
def disable_rights(session: Session) -> int:
    """Let every client do everything again. The grants are kept."""
    return _change(session, "disable", {}, f"rights are {_state(False)}")


@rights.command("settle")
@click.option("--keep", required=True, metavar="STORE|pd", help="the id of the store whose version is kept, or pd")
@pass_session
def settle_rights(session: Session, keep: str) -> int:
    """End a conflict between the rights or client limits of PD and of stores. The other side's changes are lost."""
    return _change(session, "settle", {"keep": int(keep) if keep.isdecimal() else keep.lower()}, "settled")


def _state(is_on: bool) -> str:
    return "enforced" if is_on else "not enforced"


def _change(session: Session, order: str, body: dict[str, Any], done: str) -> int:
    answer = session.pd.post(f"/rights/{order}", body)
    late = ", ".join(map(str, answer["unconfirmed_stores"]))
    session.show(
        answer, f"{done}, but these stores apply the previous rights until they reach PD: {late}" if late else done
    )
    for remaining in answer.get("remaining", ()):
        echo(f"flaredb: {remaining}", err=True)
    return 1 if late or answer.get("remaining") else 0
