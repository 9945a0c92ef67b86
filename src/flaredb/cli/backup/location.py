"""Opens a backup location for writing, in the name of a cluster."""

import os
from collections.abc import Callable

import msgspec

from flaredb.backup.histories import ForkCheck, History
from flaredb.backup.manifest import Manifest
from flaredb.backup.ownership import OwnedStorage
from flaredb.backup.storage import Location, Storage
from flaredb.backup.succession import acknowledge, ancestors_after
from flaredb.cli.backup.gaps import ask_members
from flaredb.model.backup_advice import fork_note
from flaredb.model.restores import Ancestor
from flaredb.status.clients import printable
from flaredb.status.pd_http import Pd
from flaredb.wire.pd_states import BackupWriter, HistoryReport


def owned(storage: Location, place: str, pd: Pd, leader: str) -> tuple[Storage, BackupWriter]:
    """The storage with the check of its owner. Errors: PdUnreachable, PdRefused."""
    own_place, writer = _place_and_writer(pd, leader)
    if not own_place or os.path.realpath(own_place) != os.path.realpath(place):
        writer = BackupWriter(writer.cluster_id, writer.timeline)
    return OwnedStorage(storage, place, writer), writer


def own_history(pd: Pd) -> History:
    """The history to which the cluster's next backup would belong. Errors: PdUnreachable, PdRefused."""
    _, writer = _place_and_writer(pd, pd.addresses[0])
    return History(writer.cluster_id, writer.branch)


def note_ancestor(pd: Pd, backup: Manifest, until: int) -> None:
    """Tell PD that the cluster continues a backup's history from ``until``. Errors: PdUnreachable, PdRefused."""
    _, writer = _place_and_writer(pd, pd.addresses[0])
    _report(pd, pd.addresses[0], HistoryReport(ancestors=ancestors_after(writer, backup, until)))


def _report(pd: Pd, leader: str, report: HistoryReport) -> None:
    body = msgspec.structs.asdict(report)
    ask_members(pd, leader, lambda members: members.post("/backups/history", body))


def _place_and_writer(pd: Pd, leader: str) -> tuple[str, BackupWriter]:
    response = ask_members(pd, leader, lambda members: members.get("/backups"))
    return response["place"], msgspec.convert(response["writer"], BackupWriter)


class OwnBranch:
    """Keeps a cluster from writing into a history that is not its own (backup/histories.py).

    Errors of all methods: StorageError, PdUnreachable, PdRefused.
    """

    def __init__(self, storage: Storage, place: str, pd: Pd, leader: str, warn: Callable[[str], None]) -> None:
        self._check, self._pd, self._leader, self._warn = ForkCheck(storage), pd, leader, warn
        self._place = printable(place if "://" in place else os.path.abspath(place))
        self._storage, self._scheduled = storage, ""
        self.ancestors: tuple[Ancestor, ...] = ()
        self.branch = 0
        """What PD said last."""

    def fork_if_behind(self) -> bool:
        """Have PD begin another branch if the location has more of the present one than PD knows. True if so."""
        writer = self._ask()
        if not self._check.is_behind(writer, self._ask):
            return False
        _report(self._pd, self._leader, HistoryReport(0, self._place, writer.branch))
        self._warn(fork_note(self._place, self._scheduled))
        self._ask()
        return True

    def claim(self, leader: str, timestamp: int) -> int:
        """Tell PD of a backup that is about to be published. Returns its branch."""
        self._leader = leader
        self.fork_if_behind()
        if self.branch and (writer := self._ask()).acknowledged_ts:
            acknowledge(self._storage, History(writer.cluster_id, self.branch), writer.acknowledged_ts)
        _report(self._pd, self._leader, HistoryReport(timestamp))
        return self.branch

    def _ask(self) -> BackupWriter:
        self._scheduled, writer = _place_and_writer(self._pd, self._leader)
        self.branch, self.ancestors = writer.branch, writer.ancestors
        return writer
