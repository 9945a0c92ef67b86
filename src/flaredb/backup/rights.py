"""Which rights belong to the rows of a restore, and what becomes of them in another cluster.

See docs/design/backups.md#restores.
"""

from flaredb.backup.manifest import Manifest
from flaredb.backup.plan import read_plan
from flaredb.backup.restore import CannotRestore
from flaredb.backup.segments import list_rights, read_rights
from flaredb.backup.storage import Storage
from flaredb.model.grants import Access, Grant, Rights, narrowest
from flaredb.model.notation import readable_range


def rights_for(storage: Storage, backup: Manifest, ts: int | None) -> Rights:
    """The last rights that a location has of a backup's history, but no more than was allowed at ``ts``.

    So a restore of an earlier state brings back no grant that was revoked. Errors: StorageError, BackupDamaged.
    """
    history = backup.cluster_id, backup.branch or 0
    known: dict[int, Rights | str] = {**list_rights(storage).get(history, {})}
    for each in (*read_plan(storage).backups.values(), backup):
        if each.rights is not None and (each.cluster_id, each.branch or 0) == history:
            known[each.timestamp] = each.rights

    def last_among(moments: list[int]) -> Rights:
        found = known[max(moments)] if moments else Rights()
        return read_rights(storage, found) if isinstance(found, str) else found

    last = last_among([*known])
    if ts is None:
        return last
    return narrowest(last, last_among([each for each in known if each <= max(ts, backup.timestamp)]))


def rights_to_apply(
    wanted: Rights, own: Rights, keys: tuple[bytes, bytes] | None, has_other_data: bool
) -> Rights | None:
    """What a cluster with the rights ``own`` is given before the rows; None if it keeps its own.

    ``keys``: the range that is restored; None if the operator has chosen another prefix for it.

    Errors: CannotRestore if a client would gain access to the rows, or lose access to other data.
    """
    if own.is_on:
        if wanted.is_on and keys and (gain := _gain(wanted, own, *keys)):
            raise refusal(f"here {gain}, which the backup's rights do not allow", "Revoke that")
        return None
    if has_other_data:
        obstacle = "other data"
    elif not all(_is_part(grant, wanted.grants.get(name, Grant())) for name, grant in own.grants.items()):
        obstacle = "grants of its own"
    else:
        return wanted if wanted != own else None
    if wanted.is_on:
        raise refusal(
            f"this one does not, and has {obstacle}",
            'Restore into an empty directory, or run "flaredb ctl rights enable"',
        )
    return None


def refusal(cause: str, remedy: str) -> CannotRestore:
    """The error for a restore that would open the rows to more clients."""
    return CannotRestore(
        f"the backup is of a database that enforced rights, but {cause}. No row was restored. {remedy}; or give "
        "--without-rights to open the rows to everybody who has access here"
    )


def _is_part(grant: Grant, whole: Grant) -> bool:
    """As after an interrupted restore."""
    return grant.prefixes.items() <= whole.prefixes.items() and grant.may_collect <= whole.may_collect


def _gain(before: Rights, after: Rights, start: bytes, end: bytes) -> str:
    """Something that only ``after`` allows in [start, end); "" if there is nothing."""
    for name, grant in sorted(after.grants.items()):
        old, new = Access(name, before.grants.get(name, Grant())), Access(name, grant)
        for verb, had, has in (("read", old.readable, new.readable), ("write", old.writable, new.writable)):
            for part in has.parts_of(start, end):
                if not had.covers(*part):
                    return f'"{name}" may {verb} {readable_range(*part)}'
    return ""
