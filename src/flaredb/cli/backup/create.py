"""``flaredb backup create``."""

from functools import cache, partial

import click

from flaredb import __version__
from flaredb.backup.create import Options, Told, create_backup
from flaredb.backup.histories import History
from flaredb.backup.log_upkeep import LogUpkeep, Pace
from flaredb.backup.manifest import Manifest, backup_ids, known_chunks
from flaredb.backup.storage import LocationFull, Storage, StorageError, open_storage
from flaredb.backup.upkeep import keep_last_good, keep_newest
from flaredb.cli.backup.gaps import read_gaps, read_restores
from flaredb.cli.backup.location import OwnBranch, owned
from flaredb.cli.backup.rights import rights_in_force
from flaredb.cli.backup.running import bounds_of, run_with_pd, shown_size, warn
from flaredb.cli.grammar import CommonCommand, Session, pass_session
from flaredb.cli.kv.calls import Bounds, range_options
from flaredb.cli.kv.progress import Progress
from flaredb.model.units import parse_size_bytes
from flaredb.rpc.backup import BackupFailed
from flaredb.rpc.pd import PdClient
from flaredb.status.pd_http import PdRefused, PdUnreachable
from flaredb.support.parent import end_with_parent


@click.command("create", cls=CommonCommand)
@click.argument("place", metavar="PLACE")
@range_options
@click.option(
    "--rate",
    metavar="SIZE",
    help="read at most this much per second, such as 50MiB; by default a quarter of the full speed",
)
@click.option(
    "--keep",
    type=click.IntRange(min=1),
    metavar="N",
    help="then delete all but the newest N backups of the same cluster and range",
)
@click.option("--base-of", default="", hidden=True)
@click.option("--extra", is_flag=True, hidden=True)
@pass_session
def create(
    session: Session, place: str, bounds: Bounds, rate: str | None, keep: int | None, base_of: str, extra: bool
) -> None:
    """Back up all data and the rights as of one moment. Writes pause for a few milliseconds, and reads continue.

    To have PD make backups on a schedule, run `flaredb ctl config set backup-place PLACE`. If you also set
    backup-window, PD backs up every commit of the database within seconds.
    """
    end_with_parent()
    low, high = bounds_of(bounds)
    if base_of and (low or high):
        raise click.UsageError("the base of a continuous backup is of all data")
    location = open_storage(place)
    rate_bytes = parse_size_bytes(rate) if rate else 0
    cluster_id, leader = run_with_pd(session, _cluster_and_leader)
    storage, writer = owned(location, place, session.pd, leader)
    backup_ids(storage)  # a location that has vanished, or is another's, fails here
    own = OwnBranch(storage, place, session.pd, leader, warn)
    own.fork_if_behind()

    def prune_before(count: int) -> list[str]:
        source = History(cluster_id, own.branch), low.hex(), high.hex()
        return _prune_before(storage, source, writer.window_since, count)

    gone: list[str] = []
    with Progress("backed up", "row") as progress:

        def tell(told: Told) -> None:
            progress.tell(told.rows, size=shown_size(told.size_bytes))  # long values are copied after their rows

        options = Options(
            low,
            high,
            rate_bytes,
            __version__,
            tell,
            cache(warn),  # every attempt can fail in the same way
            partial(read_gaps, session.pd),
            base_of,
            extra,
            own.claim,
            own.ancestors,
            partial(read_restores, session.pd),
            partial(rights_in_force, session.pd),
        )
        attempt = partial(run_with_pd, session, lambda pd: create_backup(pd, storage, options), tidies_up=True)
        try:
            manifest: Manifest = attempt()
        except LocationFull:
            if keep is None:
                raise
            chunks = known_chunks(storage)
            gone = prune_before(max(1, keep - 1))  # what the new backup would displace
            if known_chunks(storage) >= chunks:
                raise
            manifest = attempt()
        except BackupFailed, StorageError:
            if keep is not None:
                prune_before(keep)
            raise
        summary = progress.summary(manifest.rows)
    if not low and not high:
        _tell_pd(session, manifest.timestamp)
    gone += _prune(storage, manifest, keep) if keep is not None else []
    raw = {
        "id": manifest.id,
        "rows": manifest.rows,
        "bytes": manifest.size_bytes,
        "seconds": round(progress.took_s, 3),
        "writes_held_ms": manifest.held_ms,
        "deleted": gone,
    }
    sentence = f"{manifest.id}: {summary}, {shown_size(manifest.size_bytes)}; writes waited for {manifest.held_ms} ms"
    session.show(raw, sentence + (f"; deleted {', '.join(gone)}" if gone else ""))


async def _cluster_and_leader(pd: PdClient) -> tuple[int, str]:
    return pd.cluster_id, await pd.leader()


def _prune_before(storage: Storage, source: tuple[History, str, str], window_since: int, keep: int) -> list[str]:
    """Prune although the backup has failed."""
    try:
        if window_since:
            LogUpkeep(storage, Pace()).prune(source[0].cluster_id, window_since, source[0].branch)
        gone = keep_last_good(storage, source, keep, warn)
    except StorageError as error:
        warn(f"deleting old backups has stopped: {error}")
        return []
    if gone:
        warn(f"deleted the old backups {', '.join(gone)}")
    return gone


def _prune(storage: Storage, manifest: Manifest, keep: int) -> list[str]:
    """A failure is only a warning: PD repeats a failed backup soon, and each repetition would push out an older one."""
    try:
        return keep_newest(storage, manifest, keep, warn)
    except StorageError as error:
        warn(f"the backup is complete, but deleting old ones has stopped: {error}")
        return []


def _tell_pd(session: Session, timestamp: int) -> None:
    """Let PD export the backup's age, for alerts. The backup is complete without it."""
    try:
        session.pd.post("/backups", {"timestamp": timestamp})
    except (PdRefused, PdUnreachable) as error:
        warn(f"the backup is complete, but PD's metrics do not show it: {error}")
