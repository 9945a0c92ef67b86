"""``flaredb backup restore``."""

from __future__ import annotations

import time
from functools import partial
from typing import Any, Literal

import click

from flaredb.backup.as_of import timestamp_of
from flaredb.backup.live_rows import KINDS, other_backup
from flaredb.backup.manifest import Manifest, find_backup
from flaredb.backup.restore import CannotRestore, Options, Told, restore_backup
from flaredb.backup.storage import open_storage
from flaredb.cli.backup.gaps import set_gaps
from flaredb.cli.backup.running import bounds_of, range_of, run_with_pd, shown_range, shown_size, warn
from flaredb.cli.grammar import CommonCommand, Session, pass_session
from flaredb.cli.kv.calls import Bounds, range_options
from flaredb.cli.kv.progress import Progress
from flaredb.status.pd_http import PdRefused


class _Moment(click.ParamType[int]):
    """A time, converted to a timestamp of PD."""

    name = "time"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        if isinstance(value, int):
            return value
        try:
            return timestamp_of(value)
        except ValueError as error:
            self.fail(f"{value!r} is no time such as 2026-12-24T18:30:00Z: {error}", param, ctx)


@click.command("restore", cls=CommonCommand)
@click.argument("place", metavar="PLACE")
@click.argument("backup_id", metavar="[ID]", default="")
@range_options
@click.option(
    "--as-of",
    metavar="TIME",
    type=_Moment(),
    default=0,
    help="transactional data only, as it was then, such as 2026-12-24T18:30:00Z",
)
@click.option("--replace", is_flag=True, help="first delete what the range holds now")
@click.option(
    "--undecided",
    type=click.Choice(["commit", "rollback"]),
    help="what to assume of transactions whose outcome a range backup of version 0.2 lacks",
)
@pass_session
def restore(
    session: Session,
    place: str,
    backup_id: str,
    bounds: Bounds,
    as_of: int,
    replace: bool,
    undecided: Literal["commit", "rollback"] | None,
) -> None:
    """Write a backup, by default the newest, into the cluster.

    The range must be empty, or be replaced. Other ranges may be in use meanwhile. Clients should not use the range
    before the command ends: rows appear one after the other.

    A backup has the versions of transactional data of its last gc-life-time, by default 10 minutes; "backup show" says
    since when. --as-of takes this data back to any moment of that time. Plain data has no versions, and is left alone
    then.
    """
    low, high = bounds_of(bounds)
    storage = open_storage(place)
    manifest = find_backup(storage, backup_id)
    try:
        as_of = as_of and manifest.timestamp_offset.shift(as_of)
    except ValueError as error:
        raise CannotRestore(f"{error}. Choose a later moment, or an earlier backup") from None
    if replace and manifest.is_empty:
        other = other_backup(storage, low, high, KINDS, as_of, time.time_ns() // 1_000_000)
        raise CannotRestore(f"backup {manifest.id} is empty: --replace would only delete. {other}")
    lack = _lack(manifest, low, high)
    if lack:
        warn(f'backup {manifest.id} {lack}; "flaredb backup list" shows the others')
    with Progress("restored", "row") as progress:
        options = Options(
            low,
            high,
            as_of,
            replace,
            lambda told: progress.tell(told.rows),
            warn,
            undecided,
            partial(_raise_timestamps, session, manifest.timestamp_offset.ms),
            partial(set_gaps, session.pd),
        )
        told: Told = run_with_pd(session, lambda pd: restore_backup(pd, storage, manifest, options))
        summary = progress.summary(told.rows)
    raw = {"id": manifest.id, "rows": told.rows, "bytes": told.size_bytes, "seconds": round(progress.took_s, 3)}
    sentence = f"{manifest.id}: {summary}, {shown_size(told.size_bytes)}"
    raw["expired"] = told.expired
    if told.expired:
        sentence += f"; left out {told.expired:,} that had expired"
    session.show(raw, sentence + (f"; the backup {lack}" if lack else ""))


def _raise_timestamps(session: Session, offset_ms: int, timestamp: int) -> None:
    try:
        session.pd.post("/backups/restore", {"timestamp": timestamp, **({"offset_ms": offset_ms} if offset_ms else {})})
    except PdRefused as error:
        warn(f"PD does not raise its timestamps: {error}")


def _lack(manifest: Manifest, start: bytes, end: bytes) -> str:
    """What the backup lacks of the wanted range; "" if it covers it."""
    if manifest.is_empty:
        return "is empty"
    first, last = range_of(manifest)
    covers = first <= start and (not last or b"" < end <= last)
    return "" if covers else f"has only {shown_range(manifest)}"
