"""``flaredb ctl region``: shows regions, their places and their states, and splits them."""

import click

from flaredb.cli.ctl.operator import split_region
from flaredb.cli.grammar import ID, CommonGroup, Session, data_option, pass_session
from flaredb.cli.notation import KEY, bound_cells
from flaredb.cli.output import Column, Facts, Table
from flaredb.status.pd_answers import (
    Region,
    encode_regions,
)
from flaredb.status.pd_http import PdRefused

SCAN_STEP = 1_024
CHECKS = (
    "miss-peer",
    "extra-peer",
    "down-peer",
    "pending-peer",
    "learner-peer",
    "offline-peer",
    "empty-region",
)
LIST_DEFAULT = 16
_ROLE_MARKS = {"Learner": "L", "IncomingVoter": "+", "DemotingVoter": "-"}


@click.group(cls=CommonGroup, short_help="regions: show, find by key, split, check")
def region() -> None:
    """Show, find and split regions. Without a command, list all regions; with an id, show that one.

    In a list, "1 2 4L" are the stores of the replicas; L marks a learner, + and - a voter that comes or goes.
    """


@region.command("show")
@click.argument("region_id", metavar="[ID]", type=ID, required=False)
@pass_session
def show_region(session: Session, region_id: int | None) -> None:
    """All regions, or one."""
    if region_id is None:
        _show_list(session, session.pd.regions())
        return
    answer = session.pd.region(region_id)
    if not answer:
        raise PdRefused(404, f"region {region_id} does not exist: list the regions with flaredb ctl region")
    session.show(answer.raw, _facts(session.form, answer))


@region.command("key")
@click.option("--format", "form", type=click.Choice(["raw", "hex"]), help="KEY is as stored, as for pd-ctl")
@click.argument("key")
@data_option
@pass_session
def region_of_key(session: Session, form: str | None, key: str) -> None:
    """The region that holds a key."""
    read: bytes = KEY.convert(f"hex:{key}" if form == "hex" else key, None, click.get_current_context())
    answer = session.pd.region_of(read if form else session.stored_key(read))
    session.show(answer.raw, _facts(session.form, answer))


@region.command("keys")
@click.argument("start", type=KEY)
@click.argument("end", type=KEY, required=False)
@click.argument("limit", type=click.IntRange(min=1), default=LIST_DEFAULT)
@data_option
@pass_session
def region_keys(session: Session, start: bytes, end: bytes | None, limit: int) -> None:
    """List the regions that hold the keys from START to END."""
    _show_list(session, session.pd.regions_between(session.stored_key(start), session.stored_key(end or b""), limit))


@region.command("scan")
@pass_session
def scan(session: Session) -> None:
    """List all regions in key order, page by page."""
    found: list[Region] = []
    start = b""
    while True:
        part = session.pd.regions_between(start, b"", SCAN_STEP)
        found += part
        start = part[-1].end_key if part else b""
        if not start:
            break
    _show_list(session, found)


@region.command("store")
@click.argument("store_id", metavar="STORE", type=ID)
@click.argument("kind", type=click.Choice(["all", "leader", "learner", "pending"]), default="all")
@pass_session
def of_store(session: Session, store_id: int, kind: str) -> None:
    """Regions with a replica on a store; or only those that it leads, learns, or has pending."""
    _show_list(session, session.pd.regions_by(f"store/{store_id}?type={kind}"))


@region.command("sibling")
@click.argument("region_id", metavar="ID", type=ID)
@pass_session
def sibling(session: Session, region_id: int) -> None:
    """The neighbours of a region."""
    _show_list(session, session.pd.regions_by(f"sibling/{region_id}"))


@region.command("check")
@click.argument("state", type=click.Choice(CHECKS))
@pass_session
def check(session: Session, state: str) -> None:
    """List the regions that have a given problem."""
    _show_list(session, session.pd.regions_by(f"check/{state}"))


@region.command("range-holes")
@pass_session
def range_holes(session: Session) -> None:
    """Ranges that no region is known to hold."""
    answer = session.pd.get("/regions/range-holes") or []
    table = Table([Column("from key"), Column("to key")], note="" if answer else "the regions cover every key")
    table.rows = [[*bound_cells(session.form, bytes.fromhex(start), bytes.fromhex(end))] for start, end in answer]
    session.show(answer, table)


def _top(word: str, path: str, text: str) -> None:
    @region.command(word, help=text)
    @click.argument("limit", type=click.IntRange(min=1), default=LIST_DEFAULT)
    @pass_session
    def top(session: Session, limit: int) -> None:
        _show_list(session, session.pd.regions_by(f"{path}?limit={limit}"))


region.add_command(split_region, "split")
_top("topsize", "size", "The largest regions.")
_top("topkeys", "keys", "The regions with the most keys.")
_top("topread", "readflow", "The regions that are read the most.")
_top("topwrite", "writeflow", "The regions that are written the most.")
_top("topconfver", "confver", "The regions whose members changed the most often.")
_top("topversion", "version", "The regions that split the most often.")


def _show_list(session: Session, regions: list[Region]) -> None:
    table = Table(
        [
            Column("region", True),
            Column("from key", may_wrap=True),
            Column("to key", may_wrap=True),
            Column("leader", True),
            Column("stores"),
            Column("MiB", True),
            Column("keys", True),
            Column("epoch", True),
            Column("state"),
        ],
    )
    for item in regions:
        table.rows.append(
            [
                str(item.id),
                *bound_cells(session.form, item.start_key, item.end_key),
                str(item.leader_store_id or "none"),
                " ".join(_stores(item)),
                str(item.size_mib),
                str(item.keys),
                f"{item.version}.{item.conf_ver}",
                _state(item),
            ]
        )
    table.note = "" if regions else "no such region"
    session.show(encode_regions(regions), table)


def _facts(form: str, item: Region) -> Facts:
    down = {peer.id: seconds for peer, seconds in item.down.items()}
    pending = {peer.id for peer in item.pending}
    pairs = [
        ("region", str(item.id)),
        *zip(("from key", "to key"), bound_cells(form, item.start_key, item.end_key), strict=True),
        ("epoch", f"version {item.version}, conf_ver {item.conf_ver}"),
        ("leader", f"store {item.leader_store_id}" if item.leader_store_id else "none is known"),
    ]
    for peer in item.peers:
        marks = [peer.role.lower()]
        marks += ["pending"] if peer.id in pending else []
        marks += [f"down for {down[peer.id]} s"] if peer.id in down else []
        pairs.append((f"peer {peer.id}", f"store {peer.store_id}, {', '.join(marks)}"))
    pairs += [
        ("size", f"{item.size_mib} MiB"),
        ("keys", str(item.keys)),
        ("written", f"{item.written_bytes} bytes, {item.written_keys} keys"),
        ("read", f"{item.read_bytes} bytes, {item.read_keys} keys"),
    ]
    return Facts(pairs)


def _stores(item: Region) -> list[str]:
    peers = sorted(item.peers, key=lambda peer: peer.store_id)
    return [f"{peer.store_id}{_ROLE_MARKS.get(peer.role, '')}" for peer in peers]


def _state(item: Region) -> str:
    parts = []
    if not item.leader_store_id:
        parts.append("no leader")
    down = [str(peer.store_id) for peer in item.down]
    pending = [str(peer.store_id) for peer in item.pending]
    parts += [f"down on {' '.join(down)}"] if down else []
    parts += [f"pending on {' '.join(pending)}"] if pending else []
    return ", ".join(parts) or "ok"
