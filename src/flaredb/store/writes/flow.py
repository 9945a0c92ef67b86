"""Flow control: refuses some or all writes while the engine or its disk is behind.

RocksDB slows writers down by blocking the thread that writes. Here that thread runs the whole store: it would send no
heartbeats and lose its leaderships. So RocksDB's own limits are set very high (engine/rocks_options.py), and the store
refuses writes long before they are reached: first a share of them, then all. The error tells the client when to try
again, and admitted writes keep their latency. Reads are not affected, nor are membership changes, splits and the
entries of other leaders.
"""

from flaredb.engine.base import Engine, Pressure
from flaredb.model.limits import KIB, MIB
from flaredb.store.config import BUSY_BACKOFF_MS
from flaredb.store.settings import FlowControlConfig

POLL_INTERVAL_MS = 100
"""How often writes have the engine asked for its state, at most."""

IDLE_POLL_MS = 5_000
"""Without writes it is asked after this time, if it was behind: PD gives a busy store no replicas, so none may come."""

SMALL_BYTES = 16 * KIB
WRITE_BYTES = 256
SPARED_BYTES_MAX = MIB
SPARED_DIVISOR = 8
"""Large writes must not get the small ones of other clients refused. So an admitted large write spares small ones of an
eighth of its size, unless all writes are refused. Each of them counts WRITE_BYTES more than its size."""


def admitted_share(limits: FlowControlConfig, pressure: Pressure) -> tuple[float, str]:
    """The share of writes to admit, from 0 to 1, and the reason why the others are refused ("" for 1).

    For each metric the share is 1 up to its threshold and falls to 0 at twice the threshold (for bytes: at the hard
    limit). The smallest share counts.
    """
    figures = (
        (
            pressure.unflushed_memtables,
            limits.memtables_threshold,
            2 * limits.memtables_threshold,
            "memtables wait to be flushed",
        ),
        (
            pressure.level0_files,
            limits.l0_files_threshold,
            2 * limits.l0_files_threshold,
            "table files wait on level 0",
        ),
        (
            pressure.pending_compaction_bytes,
            limits.soft_pending_compaction_bytes_limit_bytes,
            limits.hard_pending_compaction_bytes_limit_bytes,
            "bytes wait to be compacted",
        ),
    )
    worst, reason = 1.0, ""
    for owed, soft, hard, what in figures:
        share = min(max((hard - owed) / (hard - soft), 0.0), 1.0)
        if share < worst:
            worst, reason = share, f"{owed} {what}, which is more than {soft}"
    return worst, reason


class FlowControl:
    """Admits a share of the writes, evenly distributed.

    Invariant: of n successive writes that are not spared, at a constant share, share * n are admitted, give or take 1.
    """

    __slots__ = ("_credit", "_engine", "_limits", "_poll_ms", "_spared_bytes", "reason", "share")

    def __init__(self, limits: FlowControlConfig, engine: Engine, now_ms: int) -> None:
        self._limits = limits
        self._engine = engine
        self._poll_ms = now_ms
        self._credit = 0.0
        self._spared_bytes = 0
        self.share = 1.0
        """The share of writes that is admitted, as of the last look at the engine."""
        self.reason = ""

    def refuses(self, now_ms: int, size_bytes: int = 0) -> bool:
        """True if the next write is to be refused; ``reason`` says why. Errors: EngineFailed."""
        if now_ms >= self._poll_ms:
            self._poll_ms = now_ms + POLL_INTERVAL_MS
            self.share, self.reason = admitted_share(self._limits, self._engine.pressure())
        if self.share < 1.0:
            if self.share and size_bytes < SMALL_BYTES and size_bytes + WRITE_BYTES <= self._spared_bytes:
                self._spared_bytes -= size_bytes + WRITE_BYTES
                return False
            self._credit += self.share
            if self._credit < 1.0:
                return True
            self._credit -= 1.0
        if size_bytes >= SMALL_BYTES:
            self._spared_bytes = min(self._spared_bytes + size_bytes // SPARED_DIVISOR, SPARED_BYTES_MAX)
        return False

    def tick(self, now_ms: int) -> None:
        """Notice that the engine has caught up, although no client writes. Errors: EngineFailed."""
        if self.share < 1.0 and now_ms >= self._poll_ms + IDLE_POLL_MS:
            self.share, self.reason = admitted_share(self._limits, self._engine.pressure())

    @property
    def backoff_ms(self) -> int:
        """How long a refused client should wait before it tries again. Longer for a smaller share."""
        return int(BUSY_BACKOFF_MS * (1 + 9 * (1 - self.share)))
