"""Reads a cluster's rights for its backups, and gives a cluster those of a backup."""

from contextlib import suppress
from functools import reduce
from typing import Any

from flaredb.backup.choice import Choice
from flaredb.backup.histories import History
from flaredb.backup.manifest import BackupDamaged
from flaredb.backup.rights import refusal, rights_for, rights_to_apply
from flaredb.backup.segments import list_rights, read_rights, write_rights
from flaredb.backup.storage import Storage
from flaredb.cli.backup.gaps import ask_members
from flaredb.cli.backup.location import OwnBranch, own_history
from flaredb.model.grants import Grant, Rights, narrowest
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.words import named


def rights_in_force(pd: Pd, leader: str) -> Rights:
    """Errors: PdUnreachable, PdRefused."""
    return _rights_in(_ask(pd, leader))


def _ask(pd: Pd, leader: str) -> dict[str, Any]:
    def ask(members: Pd) -> Any:
        members.get("/rights/own")  # unlike the other page, it fails until a rebuilt PD knows the rights
        return members.get("/rights")

    answer: dict[str, Any] = ask_members(pd, leader, ask)
    return answer


def _rights_in(answer: dict[str, Any]) -> Rights:
    def of_side(side: dict[str, Any]) -> Rights:
        grants = {
            each["name"]: Grant({bytes.fromhex(one["prefix"]): one["write"] for one in each["prefixes"]}, each["gc"])
            for each in side["grants"]
        }
        return Rights(side["enabled"], grants)

    return reduce(narrowest, map(of_side, (answer, *answer["conflicts"])))


class RightsLog:
    """Saves the changes of rights beside a continuous backup."""

    def __init__(self, storage: Storage, pd: Pd, own: OwnBranch) -> None:
        self._storage, self._pd, self._own = storage, pd, own
        self._saved: Rights | None = None

    def save_if_changed(self, cluster_id: int, ts: int) -> None:
        """``ts``: a fresh timestamp. Errors: StorageError, PdUnreachable, PdRefused."""
        rights = rights_in_force(self._pd, self._pd.addresses[0])
        if rights == self._saved:
            return
        self._own.fork_if_behind()
        history = cluster_id, self._own.branch
        if self._saved is not None or rights != self._last_of(history):
            write_rights(self._storage, history, ts, rights)
        self._saved = rights

    def _last_of(self, history: tuple[int, int]) -> Rights | None:
        files = list_rights(self._storage).get(history)
        with suppress(BackupDamaged):
            return read_rights(self._storage, files[max(files)]) if files else Rights()
        return None


def protection_for(
    pd: Pd, leader: str, storage: Storage, choice: Choice, is_newest: bool, is_moved: bool
) -> RightsRestore | None:
    """None if the backup has no rights, or is the cluster's own: that has the newest rights already.

    ``is_newest``: the newest state was asked for. ``is_moved``: the rows get another prefix.

    Errors: CannotRestore, BackupDamaged, StorageError, PdUnreachable, PdRefused.
    """
    backup = choice.manifest
    if own_history(pd) == History(backup.cluster_id, backup.branch or 0):
        return None
    wanted = rights_for(storage, backup, None if is_newest else choice.replay.ts if choice.replay else choice.as_of)
    if wanted.is_on and not pd.tls:
        raise refusal("those need TLS", "Restore into a cluster with TLS, or into a directory")
    return RightsRestore(pd, leader, wanted, is_moved) if wanted != Rights() else None


class RightsRestore:
    """A restore.Protection. Errors of all methods: CannotRestore, PdUnreachable, PdRefused."""

    def __init__(self, pd: Pd, leader: str, wanted: Rights, is_moved: bool) -> None:
        self._pd, self._leader, self._wanted, self._is_moved = pd, leader, wanted, is_moved
        self.applied: Rights | None = None
        """What the cluster is given; None: it keeps its own."""

    def check(self, start: bytes, end: bytes, has_other_data: bool) -> None:
        """Decide what the cluster is given."""
        answer = _ask(self._pd, self._leader)
        if self._wanted.is_on and answer["enabled"]:
            _check_confirmed(answer)
        keys = None if self._is_moved else (start, end)
        self.applied = rights_to_apply(self._wanted, _rights_in(answer), keys, has_other_data)

    def apply(self) -> None:
        """Returns once all stores enforce what ``check`` has chosen."""
        if self.applied is None:
            return
        for name, grant in self.applied.grants.items():
            for may_write in (True, False):
                if prefixes := [prefix.hex() for prefix, each in grant.prefixes.items() if each == may_write]:
                    self._order("grant", {"name": name, "prefixes": prefixes, "write": may_write})
            if grant.may_collect:
                self._order("grant", {"name": name, "gc": True})
        if self.applied.is_on:
            self._order("enable", {})

    def _order(self, order: str, body: dict[str, Any]) -> None:
        try:
            answer = ask_members(self._pd, self._leader, lambda members: members.post(f"/rights/{order}", body))
        except PdRefused as error:
            raise refusal(f"PD refuses them: {error}", "Remove the cause") from error
        if self._wanted.is_on:
            _check_confirmed(answer)


def _check_confirmed(answer: dict[str, Any]) -> None:
    if late := answer["unconfirmed_stores"]:
        raise refusal(f"{named('store', late)} may not enforce any", 'Wait until "flaredb status" says "Healthy"')
