"""Known bugs of values that expire, inserted as mutant.py does it."""

from typing import Any

from flaredb.model.commands import DROP_EXPIRED

from .expiring_version_mutants import EXPIRING_VERSION_MUTANTS
from .mutant import Mutant, Patches
from .shapes import EXPIRY, LOST_EXPIRY_ANSWERS


def _judged_by_the_replica() -> Patches:
    """Each replica judges a write by its own clock, not by the time in the log entry."""
    from flaredb.store.writes.rows import RowWriter

    true = RowWriter._is_expired

    def is_expired(self: Any, peer: Any, cf: int, key: bytes) -> bool:
        kept, self._wall_ms = self._wall_ms, self._wall_ms + peer.parts.clock.now % 1_000
        try:
            return true(self, peer, cf, key)
        finally:
            self._wall_ms = kept

    return [(RowWriter, "_is_expired", is_expired)]


def _sweep_takes_new_values() -> Patches:
    """A sweep deletes what it has found expired, although it was written again."""
    from flaredb.store.writes.rows import RowWriter

    true = RowWriter._apply_other

    def apply_other(self: Any, peer: Any, operation: Any) -> Any:
        if operation[0] != DROP_EXPIRED:
            return true(self, peer, operation)
        return self._delete(peer, operation[1], operation[2])

    return [(RowWriter, "_apply_other", apply_other)]


def _reads_show_expired_rows() -> Patches:
    from flaredb.store.reads import executor

    return [(executor, "is_expired", lambda *_: False)]


def _restart_forgets_expiry() -> Patches:
    """A store that starts does not look whether its regions have rows that expire."""
    from flaredb.store.replicas import stats

    return [(stats, "has_expiring_rows", lambda *_: False)]


def _expire_is_repeated() -> Patches:
    """The client sends ``expire`` again if the answer is lost."""
    from flaredb.client.core import operations

    true = operations.run_change
    return [
        (operations, "run_change", lambda core, change, deadline_ms, _idempotent: true(core, change, deadline_ms, True))
    ]


EXPIRY_MUTANTS = (
    *EXPIRING_VERSION_MUTANTS,
    Mutant("expiry by each replica's clock", _judged_by_the_replica, 10, "", EXPIRY, seconds=20),
    Mutant("a sweep that deletes new values", _sweep_takes_new_values, 10, "", EXPIRY, seconds=20, first_seed=2),
    Mutant("a read of an expired value", _reads_show_expired_rows, 3, "expiring key", EXPIRY, seconds=20),
    Mutant("a restart that forgets what expires", _restart_forgets_expiry, 10, "", EXPIRY, seconds=20),
    Mutant("a client that repeats expire", _expire_is_repeated, 20, "expiring key", LOST_EXPIRY_ANSWERS, seconds=20),
)
