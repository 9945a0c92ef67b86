"""``flaredb ctl unsafe``: gives up stores that are lost for good, and brings back the regions that need them."""

import asyncio
import time
from collections.abc import Mapping, Sequence
from typing import Any

import click

from flaredb.cli.grammar import ID, CommonGroup, Session, pass_session
from flaredb.cli.notation import bound_cells
from flaredb.cli.output import Column, Table
from flaredb.cli.terminal import echo
from flaredb.local import waiting
from flaredb.model.errors import FlareDBError
from flaredb.model.ids import PeerId, RegionId, StoreId
from flaredb.model.region import Peer, Region, RegionEpoch
from flaredb.rpc.admin import CommandRefused, RefusedForNow, StoreAdmin
from flaredb.rpc.pd import PdClient
from flaredb.security.tls import Tls
from flaredb.status import pd_answers
from flaredb.status.pd_http import PdRefused
from flaredb.store.replicas.recovery_plan import Plan, Survivor, make_plan
from flaredb.wire.admin import REPLICAS_MAX, CreateRegion, ForceSoleMember, ListReplicas, ReplicaState
from flaredb.wire.states import encode_region

SILENT_S = 60.0
"""How long to wait until PD counts the lost stores as disconnected."""

LEADERLESS_S = 60.0
"""How long to wait until the last leader of a region counts as gone."""


class CannotRecover(FlareDBError):
    """The plan cannot be made or carried out; the text says what to do."""


@click.group(cls=CommonGroup, short_help="give up stores that are lost for good")
def unsafe() -> None:
    """Last resorts, which lose data. Read docs/recovery.md first."""


@unsafe.command("remove-failed-stores")
@click.argument("store_ids", metavar="ID...", type=ID, nargs=-1, required=True)
@click.option("--dry-run", is_flag=True, help="only show the plan")
@click.option("--yes", is_flag=True, help="do not ask for confirmation")
@pass_session
def remove_failed_stores(session: Session, store_ids: tuple[int, ...], dry_run: bool, yes: bool) -> None:
    """Give up stores whose disks are lost. Regions without a majority continue from the best remaining replica.

    Shows first what is kept and what may be lost. If the disk of a store is intact, start that store instead: then
    nothing is lost. The stores named here can never come back.
    """
    lost = [StoreId(number) for number in dict.fromkeys(store_ids)]
    addresses = _left_addresses(session, lost)
    plan = make_plan(asyncio.run(_ask_all(addresses, session.pd.tls)))
    known = session.pd.regions()
    session.show(_plan_raw(plan, lost), _plan_table(session.form, plan, lost, known))
    if dry_run:
        return
    if not yes:
        click.confirm(_question(lost), abort=True, err=True)
    _bury(session, lost)
    asyncio.run(_carry_out(session, plan, lost, addresses, known))
    echo(f"Done. PD re-creates the missing replicas if there are enough stores; see flaredb status.{_left_over(plan)}")


def _bury(session: Session, lost: Sequence[StoreId]) -> None:
    """Make the lost stores tombstones, once PD has not heard them for a while. Errors: PdRefused."""
    deadline_s = time.monotonic() + SILENT_S
    while True:
        try:
            session.pd.post("/stores/bury", {"stores": lost})
        except PdRefused as error:
            # The stores are known, so PD can only object that one of them may be alive.
            if error.status != 400 or time.monotonic() > deadline_s:
                raise
            waiting.pause(0.5)
        else:
            return


# ------------------------------------------------------------ questions


def _left_addresses(session: Session, lost: Sequence[StoreId]) -> dict[StoreId, str]:
    """Addresses of the stores that are left. Errors: CannotRecover for an unknown store, or if none is left."""
    stores = {StoreId(store.id): store for store in session.pd.stores(tombstones=True)}
    for store_id in lost:
        if store_id not in stores:
            raise CannotRecover(f"PD knows no store {store_id}; it knows {', '.join(map(str, stores))}")
    left = {
        store_id: store.address
        for store_id, store in stores.items()
        if store_id not in lost and store.state != "Tombstone"
    }
    if not left:
        raise CannotRecover("no store would be left: there is nothing to recover from; restore a backup")
    return left


async def _ask_all(addresses: Mapping[StoreId, str], tls: Tls) -> dict[StoreId, list[ReplicaState]]:
    answers = await asyncio.gather(*(_ask_one(*store, tls) for store in addresses.items()))
    return dict(zip(addresses, answers, strict=True))


async def _ask_one(store_id: StoreId, address: str, tls: Tls) -> list[ReplicaState]:
    found: list[ReplicaState] = []
    try:
        async with StoreAdmin(address, tls) as admin:
            after = 0
            while True:
                part: list[ReplicaState] = await admin.call(ListReplicas(after))
                found += part
                if len(part) < REPLICAS_MAX:
                    return found
                after = _region_id(part[-1])
    except FlareDBError as error:
        raise CannotRecover(
            f"store {store_id} must report its replicas: {error}. Start it, or name it as lost, too"
        ) from error


def _region_id(state: ReplicaState) -> int:
    from flaredb.wire.states import decode_region

    return decode_region(state.region).id


# ------------------------------------------------------------ the plan, shown


def _plan_table(form: str, plan: Plan, lost: Sequence[StoreId], known: Sequence[pd_answers.Region]) -> Table:
    columns = [
        Column("region", True),
        Column("from key", may_shrink=True),
        Column("to key", may_shrink=True),
        Column("kept from"),
        Column("up to entry", True),
        Column("may be lost", may_wrap=True),
    ]
    behind = {peer.id for item in known for peer in (*item.pending, *item.down)}
    table = Table(columns)
    for replica in plan.forced:
        loss = f"the newest writes: those that only {_stores(lost)} had"
        if replica.state.peer_id in behind:
            loss = f"many writes: this replica was behind when PD last heard of it, and {_stores(lost)} had the rest"
        row = [f"store {replica.store_id}", str(replica.state.last_index), loss]
        table.rows.append(
            [str(replica.region.id), *bound_cells(form, replica.region.start_key, replica.region.end_key), *row]
        )
    for start, end in plan.holes:
        table.rows.append(["new", *bound_cells(form, start, end), "none", "", "ALL rows: no replica is left"])
    for replica in plan.conflicts:
        loss = f"nothing now: it is left alone, because a newer region holds a part of it; {_export_advice(replica)}"
        row = [f"store {replica.store_id}", str(replica.state.last_index), loss]
        table.rows.append(
            [str(replica.region.id), *bound_cells(form, replica.region.start_key, replica.region.end_key), *row]
        )
    table.note = f"{plan.healthy} regions keep their majority and lose nothing."
    return table


def _stores(ids: Sequence[int]) -> str:
    return f"store {ids[0]}" if len(ids) == 1 else f"stores {', '.join(map(str, ids))}"


def _export_advice(replica: Survivor) -> str:
    return f"stop store {replica.store_id} and see flaredb disk export"


def _left_over(plan: Plan) -> str:
    if not plan.conflicts:
        return ""
    return f" Left alone: {', '.join(f'region {replica.region.id}' for replica in plan.conflicts)}."


def _question(lost: Sequence[StoreId]) -> str:
    return f"Give up {_stores(lost)} permanently, and lose the data listed above?"


def _plan_raw(plan: Plan, lost: Sequence[StoreId]) -> dict[str, Any]:
    def shown(replica: Survivor) -> dict[str, Any]:
        region, state = replica.region, replica.state
        return {
            "region_id": region.id,
            "start_key": region.start_key.hex().upper(),
            "end_key": region.end_key.hex().upper(),
            "store_id": replica.store_id,
            "last_index": state.last_index,
        }

    return {
        "lost_stores": [*lost],
        "healthy_regions": plan.healthy,
        "forced": [shown(replica) for replica in plan.forced],
        "holes": [{"start_key": start.hex().upper(), "end_key": end.hex().upper()} for start, end in plan.holes],
        "left_alone": [shown(replica) for replica in plan.conflicts],
    }


# ------------------------------------------------------------ the plan, carried out


async def _carry_out(
    session: Session,
    plan: Plan,
    lost: Sequence[StoreId],
    addresses: Mapping[StoreId, str],
    known: Sequence[pd_answers.Region],
) -> None:
    for replica in plan.forced:
        order = ForceSoleMember(replica.region.id, replica.region.epoch.conf_ver, [*lost])
        await _force(addresses[replica.store_id], order, session.pd.tls)
    if not plan.holes:
        return
    pd = PdClient(session.pd.addresses, tls=session.pd.tls)
    try:
        await pd.connect()
        version = max((item.version for item in known), default=0) + 1
        for number, (start, end) in enumerate(plan.holes):
            store_id = sorted(addresses)[number % len(addresses)]
            member = Peer(PeerId(await pd.alloc_id()), store_id)
            region = Region(RegionId(await pd.alloc_id()), start, end, RegionEpoch(version, 1), (member,))
            async with StoreAdmin(addresses[store_id], pd.tls) as admin:
                await admin.call(CreateRegion(encode_region(region)))
    finally:
        await pd.close()


async def _force(address: str, order: ForceSoleMember, tls: Tls) -> None:
    """Give the order again while the region's last leader still counts as alive."""
    deadline_s = time.monotonic() + LEADERLESS_S
    async with StoreAdmin(address, tls) as admin:
        while True:
            try:
                await admin.call(order)
            except CommandRefused as error:
                if not isinstance(error, RefusedForNow) or time.monotonic() > deadline_s:
                    raise PdRefused(400, f"{error}. Run the command again: the completed steps are kept") from error
                await asyncio.sleep(0.5)
            else:
                return
