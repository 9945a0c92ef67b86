"""Keeps garbage collection behind a watch, by the GC barrier of the client's snapshots (locking/keepalive.py)."""

from flaredb.client.core.steps import Plan
from flaredb.client.core.txn.locking.keepalive import SHORT_MS, WATCH, keep_alive
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.attempt import Attempt
from flaredb.client.core.txn.state.transaction import TxnState
from flaredb.client.core.txn.state.write_buffer import WriteBuffer

UNUSED_MS = 3_600_000
"""A watch that nobody has asked for this long keeps no versions any more."""


class WatchBarrier:
    """Counts as a snapshot that moves on with the watch."""

    def __init__(self, core: TxnCore) -> None:
        self._core = core
        self._reader: TxnState | None = None

    def keep_from(self, ts: int, is_old: bool) -> Plan[None]:
        """Have the versions kept that reads from ``ts`` on need. ``is_old``: they may be about to be removed."""
        core, reader = self._core, self._reader
        if reader is None:
            name = f"{WATCH}{core.rng.getrandbits(64):016x}"
            reader = self._reader = TxnState(WriteBuffer(core.options), False, 0, id=name)
            began_ms = core.now_ms() - (SHORT_MS if is_old else 0)
        else:
            began_ms = reader.began_ms
        reader.attempt = Attempt(start_ts=max(ts, 1) + 1, began_ms=began_ms)  # the barrier is just below
        reader.kept_until_ms = core.now_ms() + UNUSED_MS
        yield from keep_alive(core, reader)

    def release(self) -> None:
        """Let the versions go. Safe in any thread."""
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.abandon()
