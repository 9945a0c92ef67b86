"""``flaredb backup list``, ``show`` and ``verify``."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import click
from msgspec.structs import replace

from flaredb.backup.as_of import shown_time
from flaredb.backup.choice import has_hole_after, period_of, shown_histories
from flaredb.backup.gaps import shown_gap
from flaredb.backup.manifest import BackupDamaged, Chunk, Manifest, backup_ids, find_backup
from flaredb.backup.plan import RestorePlan, read_plan
from flaredb.backup.storage import DirectoryStorage, Storage, open_storage
from flaredb.backup.succession import competitors_among
from flaredb.backup.upkeep import verify as verify_backup
from flaredb.backup.upkeep import verify_logs
from flaredb.backup.windows import base_of
from flaredb.cli.backup.running import shown_range, shown_size, warn
from flaredb.cli.grammar import CommonCommand, Session, pass_session
from flaredb.cli.kv.progress import Progress
from flaredb.cli.notation import range_cell
from flaredb.cli.output import Column, Facts, Table, chosen


@click.command("list", cls=CommonCommand)
@click.argument("place", metavar="PLACE")
@pass_session
def list_backups(session: Session, place: str) -> None:
    """List the backups in PLACE, oldest first, and the periods that "restore --as-of" can restore."""
    storage = open_storage(place)
    plan = read_plan(storage)
    periods = [(window, period_of(storage, window)) for window in plan.windows]
    period_by_id = {base.id: period for window, period in periods for base in window.bases}
    table = Table(
        [
            Column("id"),
            Column("created"),
            Column("cluster", True),
            Column("range"),
            Column("rows", True),
            Column("size", True),
        ]
    )
    raw: list[dict[str, object]] = []
    for backup_id in sorted(plan.backups | plan.damaged):
        if damage := plan.damaged.get(backup_id):
            table.rows.append([backup_id, damage, "", "", "", ""])
            raw.append({"id": backup_id, "damage": damage})
            continue
        manifest = plan.backups[backup_id]
        table.rows.append(
            [
                backup_id,
                manifest.created_at,
                str(manifest.cluster_id),
                shown_range(manifest, session.form),
                f"{manifest.rows:,}",
                shown_size(manifest.size_bytes),
            ]
        )
        raw.append(_summary(manifest) | {"branch": plan.histories[backup_id].branch})
        if period := period_by_id.get(backup_id):
            raw[-1] |= {"window_from": period[0], "window_to": period[1]}
    branches = {backup_id: str(each.branch) for backup_id, each in plan.histories.items()}
    has_fork = any(each.branch for each in plan.histories.values())
    if (periods or has_fork) and chosen(session.form) == "tsv":
        table.columns = [*table.columns, Column("window from"), Column("window to")]
        table.rows = [[*row, *period_by_id.get(row[0], ("", ""))] for row in table.rows]
    elif periods:
        lines = [
            f"Window of cluster {window.cluster_id}"
            + f", branch {branches[window.bases[0].id]}" * has_fork
            + f": {since} to {until}"
            for window, (since, until) in periods
        ]
        has_raw = any(each.has_raw for each in plan.backups.values())
        raw_note = " Raw data is only in the periodic backups." * has_raw
        table.note = "\n".join([*lines, f"The database can be restored to any moment in a window.{raw_note}"])
    if has_fork:
        table.columns = [*table.columns, Column("branch", True)]
        table.rows = [[*row, branches.get(row[0], "")] for row in table.rows]
    is_missing = isinstance(storage, DirectoryStorage) and not Path(place).exists()
    session.show(raw, table if raw else "there is no backup here yet" + ": the directory does not exist" * is_missing)


@click.command("show", cls=CommonCommand)
@click.argument("place", metavar="PLACE")
@click.argument("backup_id", metavar="[ID]", default="")
@pass_session
def show(session: Session, place: str, backup_id: str) -> None:
    """Show one backup, by default the newest."""
    storage = open_storage(place)
    manifest = find_backup(storage, backup_id) if backup_id else _newest(storage, read_plan(storage))
    families: dict[str, int] = {}
    for region in manifest.regions:
        for chunk in region.chunks:
            families[chunk.family] = families.get(chunk.family, 0) + chunk.rows
    facts = [
        ("id", manifest.id),
        ("created", manifest.created_at),
        ("cluster", str(manifest.cluster_id)),
        ("range", shown_range(manifest, session.form)),
        ("regions", str(len(manifest.regions))),
        ("rows", f"{manifest.rows:,}"),
        ("size", shown_size(manifest.size_bytes)),
        ("writes waited", f"{manifest.held_ms} ms"),
        ("versions since", _since(manifest)),
        ("flaredb", manifest.flaredb),
        *((f"rows in {name}", f"{rows:,}") for name, rows in families.items()),
        *(
            ("versions missing", shown_gap(gap, manifest.timestamp_offset, partial(range_cell, session.form)))
            for gap in manifest.version_gaps
        ),
    ]
    session.show({**_summary(manifest), "families": families}, Facts(facts))


def _newest(storage: Storage, plan: RestorePlan) -> Manifest:
    competitors = competitors_among(storage, plan, set(plan.histories.values()))
    if len(competitors) == 1:
        return plan.of(min(competitors)).newest()
    if competitors:
        lines = shown_histories(storage, plan, competitors)
        warn("\n  ".join(["this location has more than one history, and a restore must name one:", *lines]))
    return plan.newest()


def _since(manifest: Manifest) -> str:
    """From when on transactional data can be restored by --as-of."""
    if manifest.versions_since is None:
        return "unknown"
    return shown_time(manifest.versions_since, manifest.timestamp_offset) if manifest.versions_since else "always"


def _summary(manifest: Manifest) -> dict[str, Any]:
    return {
        "id": manifest.id,
        "created_at": manifest.created_at,
        "cluster_id": manifest.cluster_id,
        "start_key_hex": manifest.start_key,
        "end_key_hex": manifest.end_key,
        "regions": len(manifest.regions),
        "rows": manifest.rows,
        "bytes": manifest.size_bytes,
        "writes_held_ms": manifest.held_ms,
        "flaredb": manifest.flaredb,
    }


@click.command("verify", cls=CommonCommand)
@click.argument("place", metavar="PLACE")
@click.argument("backup_id", metavar="[ID]", default="")
@pass_session
def verify(session: Session, place: str, backup_id: str) -> None:
    """Verify the checksums of a backup, by default the newest. Needs no cluster. Exit status 65 if it is damaged.

    Without ID it also verifies everything that "restore --as-of" offers: the log and the base backups of all windows,
    and the newest backups of every cluster and branch. With ID it verifies the log after that backup.
    """
    storage = open_storage(place)
    plan = None if backup_id else read_plan(storage)
    manifest = _newest(storage, plan) if plan else find_backup(storage, backup_id)
    if plan and plan.archived:
        warn(f"archived backups are not verified; the newest of them is {max(plan.archived)}")
    others = [each for each in plan.needed() if each.id != manifest.id] if plan else []
    rows, seen = 0, set[str]()

    def tell(chunk: Chunk) -> None:
        nonlocal rows
        rows += chunk.shown_rows
        progress.tell(rows)

    with Progress("verified", "row", 0) as progress:
        for each in (manifest, *others):
            _verify_chunks(storage, each, seen, tell)
    find_backup(storage, manifest.id)
    wrong = []
    if plan and plan.segments:  # a damaged manifest may be that of a base
        damage = [text for each, text in plan.damaged.items() if each not in plan.archived]
        wrong = [*damage, *verify_logs(storage)] or [
            f"log/{each.log} lacks the changes that follow backup {each.id}"  # pruning never deletes those
            for each in plan.newest_with().values()
            if has_hole_after(storage, each.log, base_of(each).since)
        ]
    elif manifest.log:
        wrong = verify_logs(storage, manifest.log, base_of(manifest).since)
    if wrong:
        more = f", and {len(wrong) - 1} more files" if len(wrong) > 1 else ""
        raise BackupDamaged(f"backup {manifest.id} is whole, but the continuous backup is damaged: {wrong[0]}{more}")
    also = f"; also whole: {', '.join(each.id for each in others)}" if others else ""
    session.show(_summary(manifest), f"{manifest.id} is whole: {progress.summary(manifest.rows)}{also}")


def _verify_chunks(storage: Storage, manifest: Manifest, seen: set[str], tell: Callable[[Chunk], None]) -> None:
    """``seen``: the chunks that are known to be whole. Errors: BackupDamaged, unless it was pruned meanwhile."""
    new = [replace(each, chunks=[one for one in each.chunks if one.sha256 not in seen]) for each in manifest.regions]
    wrong = verify_backup(storage, replace(manifest, regions=new), tell)
    if not wrong:
        seen.update(chunk.sha256 for region in new for chunk in region.chunks)
    elif manifest.id in backup_ids(storage):
        more = f", and {len(wrong) - 1} more chunks" if len(wrong) > 1 else ""
        raise BackupDamaged(f"backup {manifest.id} is damaged: {wrong[0]}{more}")
