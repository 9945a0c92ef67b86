"""What keeps garbage collection and the continuous backup behind, and whether that makes them late.

See docs/design/mvcc.md#gc.
"""

from collections.abc import Iterator

from flaredb.model.holds import BACKUP, GC, Cause, Hold, name_of_txn
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.backup_log import BackupLog
from flaredb.pd.cluster.gc import GC_WORKER, INTERVAL_MS_MAX, GcSafePoints

LATE_ROUNDS = 6
"""Garbage collection is late once it has missed so many rounds: an hour by default."""

LOG_LATE_MS = 60_000


def gc_holds(gc: GcSafePoints, life_ms: int, bootstrapped_ms: int, wall_ms: int) -> Iterator[Hold]:
    """Failing rounds, a client that has taken over, and all barriers, the oldest first. ``life_ms`` 0: GC is off."""
    state, limit_ms = gc.view(wall_ms), LATE_ROUNDS * min(life_ms, INTERVAL_MS_MAX)

    def hold(cause: Cause, name: bytes, ts: int, limit_ms: int) -> Hold:
        kept_from_ms = max(gc.offset.unix_ms(ts >> LOGICAL_BITS), bootstrapped_ms)
        delay_ms = max(0, wall_ms - life_ms - kept_from_ms) if life_ms else 0
        text = name.decode(errors="replace")
        return Hold(GC, cause, delay_ms / 1_000, delay_ms > limit_ms, text, gc.holders.get(name, ""))

    if gc.error:
        delay_ms = wall_ms - gc.failing_since_ms
        yield Hold(GC, Cause.ERROR, delay_ms / 1_000, delay_ms > limit_ms, error=gc.error)
    if state.client_until_ms:
        # Its rounds are as far apart as it likes; those of JuiceFS as far as its versions live.
        yield hold(Cause.CLIENT, GC_WORKER, state.gc_safe_point, LATE_ROUNDS * life_ms)
    for barrier in sorted(state.barriers, key=lambda barrier: barrier.ts):
        yield hold(Cause.BARRIER, barrier.name, barrier.ts, limit_ms)


def log_holds(log: BackupLog, gc: GcSafePoints, wall_ms: int) -> Iterator[Hold]:
    """Why a continuous backup that is switched on is behind, if it is."""
    written_ts = log.record.written_ts or log.lock_ts
    delay_ms = max(0, wall_ms - gc.offset.unix_ms(written_ts >> LOGICAL_BITS)) if written_ts else 0
    is_late = delay_ms > LOG_LATE_MS if written_ts else bool(log.error)
    if log.lock_ts:
        # A lock does not name its client. But FlareDB's has its barrier just below its oldest transaction.
        names = (barrier.name for barrier in gc.view(wall_ms).barriers if barrier.ts == log.lock_ts - 1)
        holder = gc.holders.get(next(names, b""), "")
        yield Hold(BACKUP, Cause.LOCK, delay_ms / 1_000, is_late, name_of_txn(log.lock_ts), holder, log.error)
    elif log.error or is_late:
        yield Hold(BACKUP, Cause.ERROR if log.error else Cause.BACKLOG, delay_ms / 1_000, is_late, error=log.error)
