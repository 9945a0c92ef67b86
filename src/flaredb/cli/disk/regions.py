"""``flaredb disk regions`` and ``tombstone``."""

from pathlib import Path

import click

from flaredb.cli.disk.directory import directory_argument, open_store
from flaredb.cli.grammar import ID, PrintingCommand, Session, pass_session
from flaredb.cli.notation import bound_cells
from flaredb.cli.output import Column, Table
from flaredb.model.ids import PeerId, RegionId
from flaredb.store.offline import DiskReplica, bury_replica, read_replicas
from flaredb.store.replicas.bootstrap import read_store_ident


@click.command("regions", cls=PrintingCommand)
@directory_argument
@pass_session
def regions(session: Session, directory: Path) -> None:
    """The replicas in DIR: their ranges, members, and how far their logs go."""
    with open_store(directory) as engine:
        ident = read_store_ident(engine)
        assert ident is not None, "checked by open_store"
        replicas = read_replicas(engine)
    columns = [
        Column("region", True),
        Column("from key", may_wrap=True),
        Column("to key", may_wrap=True),
        Column("members on"),
        Column("term", True),
        Column("last entry", True),
        Column("applied", True),
        Column("state", may_wrap=True),
    ]
    table = Table(columns, [_row(session.form, replica) for replica in replicas])
    table.note = f"store {ident[1]} of cluster {ident[0]}"
    raw = {"cluster_id": ident[0], "store_id": ident[1], "regions": [_raw(replica) for replica in replicas]}
    session.show(raw, table)


def _row(form: str, replica: DiskReplica) -> list[str]:
    region = replica.region
    if region is None:
        return [str(replica.region_id), *[""] * 6, replica.damage]
    return [
        str(region.id),
        *bound_cells(form, region.start_key, region.end_key),
        ",".join(str(peer.store_id) for peer in region.peers),
        str(replica.term),
        str(replica.last_index),
        str(replica.applied_index),
        replica.damage or ("rows missing: a snapshot was being installed" if replica.is_installing else "whole"),
    ]


def _raw(replica: DiskReplica) -> dict[str, object]:
    region = replica.region
    return {
        "region_id": replica.region_id,
        "start_key": region.start_key.hex().upper() if region else None,
        "end_key": region.end_key.hex().upper() if region else None,
        "epoch": {"conf_ver": region.epoch.conf_ver, "version": region.epoch.version} if region else None,
        "store_ids": [peer.store_id for peer in region.peers] if region else [],
        "term": replica.term,
        "last_index": replica.last_index,
        "applied_index": replica.applied_index,
        "is_installing": replica.is_installing,
        "damage": replica.damage,
        "range_locks": len(replica.range_records.locks()) if replica.range_records else 0,
        "range_tombstones": len(list(replica.range_records.tombstones)) if replica.range_records else 0,
    }


@click.command("tombstone", cls=PrintingCommand)
@directory_argument
@click.argument("region_id", metavar="REGION", type=ID)
@click.option("--peer", "peer_id", type=ID, help="id of the replica, if its record is damaged; ctl region shows it")
@click.option("--yes", is_flag=True, help="do not ask for confirmation")
@pass_session
def tombstone(session: Session, directory: Path, region_id: int, peer_id: int | None, yes: bool) -> None:
    """Delete the replica of REGION from DIR for good, with its rows and its log.

    For a replica that keeps the store from starting; the store then serves its other regions. The region must have a
    majority without this replica: look at flaredb ctl region REGION first.
    """
    with open_store(directory) as engine:
        found = {replica.region_id: replica for replica in read_replicas(engine)}
        replica = found.get(RegionId(region_id))
        if replica is None:
            raise click.UsageError(f"{directory} has no replica of region {region_id}; see flaredb disk regions")
        buried_id = replica.peer_id or peer_id
        if not buried_id:
            raise click.UsageError("its record is damaged: give its id with --peer; flaredb ctl region shows it")
        if not yes:
            click.confirm(f"Delete the replica of region {region_id} from {directory}?", abort=True, err=True)
        bury_replica(engine, replica, PeerId(buried_id))
        store_id = read_store_ident(engine)[1]  # type: ignore[index]  # checked by open_store
    session.say(
        f"The replica of region {region_id} is deleted. Start the store again, then let PD re-create the replica: "
        f"flaredb ctl operator add remove-peer {region_id} {store_id}"
    )
