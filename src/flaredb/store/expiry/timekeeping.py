"""The time by which rows expire: the cluster time (model/clocks.py), from the clocks of other stores and of PD.

While it is not known, requests that depend on it wait, and then are refused. All others are served.
"""

from collections.abc import Callable

from msgspec.structs import replace

from flaredb.engine.base import CF_EXPIRY, CF_META, Engine, Reader
from flaredb.model.clocks import PD, ClusterClock
from flaredb.model.commands import (
    COMPARE_AND_SWAP,
    MODIFY,
    PUT_EXPIRING,
    SWAP_EXPIRING,
    TTL_MS_MAX,
    Get,
    GetTtl,
    LongWrite,
    Operation,
    TxnWrite,
    Write,
)
from flaredb.model.ids import StoreId
from flaredb.model.keys import TIMESTAMP_KEY
from flaredb.store.hibernation.store_liveness import StoreLiveness
from flaredb.store.messages import AskClock, ClockHeard
from flaredb.store.replication.outbox import Outbox
from flaredb.wire.peers.messages import (
    ClockReading,
)
from flaredb.wire.records import dump_record, load_record

ASK_INTERVAL_MS = 2_000
ASK_SOON_MS = 200

SAVE_TIMESTAMP_MS = 10_000
"""While PD's timestamps are far ahead of the clock, the store saves one so often, for a PD that is rebuilt."""


class Timekeeping:
    """Exchanges clock readings with PD."""

    def __init__(self, store_id: StoreId, process: int, engine: Engine) -> None:
        self._store_id, self._engine = store_id, engine
        saved = engine.get(CF_META, TIMESTAMP_KEY)
        self._timestamp_ms = 0 if saved is None else load_record(saved, int)
        self.clock = ClusterClock(process)
        self.clock.expect("pd", [0])
        self.is_known = True
        self.is_compared = False
        """False for a store without a wall clock: its rows expire by the monotonic one."""
        self._is_asking = False
        self._next_ask_ms = self._upsets = self._pd_process = 0
        self._is_wrong = False

    def advance(self, now_ms: int, wall_ms: int) -> None:
        """Take the local clocks, before the inputs of a step."""
        self.is_compared = wall_ms != 0
        if wall_ms:
            self.clock.advance(now_ms, wall_ms)

    def settle(self, now_ms: int, liveness: StoreLiveness, emit: Callable[[AskClock], None]) -> int:
        """The time of the step, after its inputs. Asks PD if that is due."""
        if not self.is_compared:
            return now_ms
        clock = self.clock
        if not clock.is_agreed and liveness.is_cut_off:
            clock.wait_for_majority()  # PD may share this store's clock
        self.is_known = clock.is_known
        if not self._is_asking and (now_ms >= self._next_ask_ms or clock.upsets != self._upsets):
            self._is_asking, self._upsets = True, clock.upsets
            emit(AskClock(replace(clock.report(PD), timestamp_ms=self._timestamp_ms), self._store_id))
        return clock.time_ms

    def tell(self, outbox: Outbox, other: StoreId) -> None:
        """Send a clock report to another store, along with a heartbeat."""
        if self.is_compared:
            outbox.put(ClockReading(self._store_id, other, self.clock.report(("peer", other))))

    def hear(self, reading: ClockReading) -> None:
        """Take the clock report of another store."""
        self.clock.hear(("peer", reading.from_store), reading.report)

    def ask_soon(self) -> None:
        """Ask PD in this step: it may have restarted, and wait for the time."""
        self._next_ask_ms = 0

    def on_heard(self, now_ms: int, heard: ClockHeard) -> None:
        """Take PD's response."""
        clock, self._is_asking = self.clock, False
        if heard.report is not None:
            clock.hear(PD, heard.report)
            if heard.report.timestamp_ms >= self._timestamp_ms + SAVE_TIMESTAMP_MS:
                self._timestamp_ms = heard.report.timestamp_ms
                batch = self._engine.batch()
                batch.put(CF_META, TIMESTAMP_KEY, dump_record(self._timestamp_ms))
                self._engine.write(batch)
        self._next_ask_ms = now_ms + (ASK_INTERVAL_MS if clock.is_known else ASK_SOON_MS)
        if heard.report is not None and heard.report.process != self._pd_process:
            self._pd_process = heard.report.process
            self.ask_soon()  # PD can use only a report that echoes one of its own

    def log_changes(self, note: Callable[..., None]) -> None:
        """Log when the local clock is found wrong, or right again."""
        error_ms = self.clock.own_error_ms
        if self.clock.is_known and self._is_wrong != bool(error_ms):
            self._is_wrong = bool(error_ms)
            if error_ms:
                note("this machine's clock is wrong: the cluster time is used", level="WARNING", by_ms=error_ms)
            else:
                note("this machine's clock agrees with the cluster again")


def read_depends_on_time(read: object, rows: Reader) -> bool:
    """True if a read, in a region with expiring rows, may meet one."""
    if isinstance(read, Get | GetTtl):
        return rows.get(CF_EXPIRY, read.key) is not None
    return not isinstance(read, TxnWrite)


def depends_on_time(write: object, may_have_expiring: bool) -> bool:
    """True if the write sets an expiry, or looks at a value that may have one."""
    if isinstance(write, LongWrite):
        return write.is_timed
    assert isinstance(write, Write)
    return any(
        (may_have_expiring and operation[0] >= COMPARE_AND_SWAP) or _ttl_ms(operation) for operation in write.operations
    )


def prolonged(operations: list[Operation], doubt_ms: int) -> list[Operation]:
    """The operations with each time to live counted from the latest time that it may be."""
    return [(*one[:-1], min(_ttl_ms(one) + doubt_ms, TTL_MS_MAX)) if _ttl_ms(one) else one for one in operations]  # type: ignore[misc]


def _ttl_ms(operation: Operation) -> int:
    if operation[0] == PUT_EXPIRING or operation[0] == SWAP_EXPIRING or operation[0] == MODIFY:
        return operation[-1]
    return 0
