"""Tells apart the histories in a location: those of several clusters, and the branches of one (docs/design/backups.md).

PD notes every backup and segment before it is written. So a cluster that finds one in its own branch that PD does not
know has gone back in time, or has a twin. It leaves that branch as it is, and begins another: the history has forked.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple

from flaredb.backup.manifest import backup_ids
from flaredb.backup.segments import list_segments
from flaredb.backup.storage import Storage, StorageError
from flaredb.backup.windows import Base, read_bases
from flaredb.wire.pd_states import CLAIMS_MAX, BackupWriter

UNKNOWN_BRANCH = 1
"""Of the backups that a release before 0.6 has made after a fork. They may be of either side."""


class History(NamedTuple):
    """Backups of which each continues the one before."""

    cluster_id: int
    branch: int
    """0, or the timestamp at which the cluster noticed a fork."""


def histories_of(backups: Iterable[Base]) -> dict[str, History]:
    """The history of each backup of a location, by its id."""
    backups = [*backups]
    forks = {(each.cluster_id, each.branch) for each in backups if each.branch}
    of_log = {each.log: each.branch for each in backups if each.log and each.branch is not None}

    def branch_of(backup: Base) -> int:
        if backup.branch is not None:
            return backup.branch
        is_after_fork = any(cluster_id == backup.cluster_id and ts < backup.timestamp for cluster_id, ts in forks)
        return of_log.get(backup.log, UNKNOWN_BRANCH if is_after_fork else 0)

    return {each.id: History(each.cluster_id, branch_of(each)) for each in backups}


class ForkCheck:
    """Compares a location with what PD knows. It reads each manifest once."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._backups: dict[str, list[Base]] = {}

    def is_behind(self, writer: BackupWriter, ask_again: Callable[[], BackupWriter | None] = lambda: None) -> bool:
        """True if the writer's branch has something that it has not written. Errors: StorageError.

        PD is asked again after the listings, because the cluster's other processes write meanwhile.
        """
        ids = backup_ids(self._storage)
        for backup_id in set(ids) - self._backups.keys():
            with suppress(StorageError):  # such as another user's file, which must not stop these backups
                self._backups[backup_id] = read_bases(self._storage, [backup_id])
        segments = list_segments(self._storage, writer.log) if writer.log else []
        now = ask_again() or writer
        if any(each.log == now.log and each.until > now.claimed_ts for each in segments):
            return True
        if now.claims is None:
            return False
        forgotten_ts = min(now.claims) if len(now.claims) >= CLAIMS_MAX else 0
        return any(
            (each.cluster_id, each.branch) == (now.cluster_id, now.branch)
            and each.timestamp > forgotten_ts
            and each.timestamp not in now.claims
            for backup_id in ids
            for each in self._backups.get(backup_id, ())
        )
