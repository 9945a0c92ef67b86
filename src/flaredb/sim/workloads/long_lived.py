"""One client that keeps several snapshots, watches and pessimistic transactions open for long, as a service does.

Its snapshots must not change, nor become too old while PD answers quickly. Its locks must get their heartbeats. Any
error that is not documented ends the run, in the background too. database_watchers.py runs the watches.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError, SnapshotTooOldError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.steps import AskTxnPd, AskTxnStore, Plan, Wait
from flaredb.client.core.txn.locking.keepalive import RENEWAL_MS, TICK_MS
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.state.transaction import Phase
from flaredb.client.runtime.plan_driver import PlanRun
from flaredb.model.modify import Action
from flaredb.sim.machines.client import raise_error
from flaredb.sim.workloads.old_readers import LIFE_MS_MIN, OldReader
from flaredb.sim.world import Violation
from flaredb.txn.commands import TxnHeartBeat

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

SNAPSHOTS = 3
PAIRS = [(b"d/long/%d" % number, b"x/long/%d" % number) for number in range(2)]
"""The keys of each pessimistic transaction. Both count its commits."""

KEYS = [key for pair in PAIRS for key in pair]
OPEN_MS = (100, 1_500, 7_000, 14_000)
PAUSE_MS_MAX = 1_000


class LongLivedClient(OldReader):
    """Runs until the faults end."""

    def __init__(self, cluster: SimCluster, options: ClientOptions) -> None:
        super().__init__(cluster, "long", options)
        self._beats_ms: dict[bytes, int] = {}
        """By primary key: when its last heartbeat was sent, or its region looked up for one."""

    def run(self) -> None:
        """Begin the snapshots and the transactions."""
        for _ in range(SNAPSHOTS):
            self.start(self._repeat(self._snapshot), raise_error)
        for pair in PAIRS:
            self.start(self._repeat(self._transaction, pair), raise_error)

    def perform(self, step: Any, run: PlanRun) -> None:
        """See PlanDriver."""
        if isinstance(step, AskTxnPd):
            self._beats_ms[step.key] = self.core.now_ms()
        elif isinstance(step, AskTxnStore) and isinstance(command := step.command, TxnHeartBeat):
            self._beats_ms[command.primary_key] = self.core.now_ms()
        super().perform(step, run)

    def _repeat(self, use: Callable[..., Plan[None]], *arguments: Any) -> Plan[None]:
        while not self._cluster.is_healing:
            yield Wait(self._reader_rng.randrange(1, PAUSE_MS_MAX))
            with suppress(ClientError):
                yield from use(*arguments)

    def _stay_idle(self) -> Plan[None]:
        end_ms = self.core.now_ms() + self._reader_rng.choice(OPEN_MS)
        while self.core.now_ms() < end_ms and not self._cluster.is_healing:
            yield Wait(min(TICK_MS, end_ms - self.core.now_ms()))

    def _snapshot(self) -> Plan[None]:
        core = self.txn_core
        is_past = self._reader_rng.random() < 0.5
        at = (yield from core.timestamp(core.now_ms() + core.options.timeout_ms)) if is_past else None
        snapshot = TxnOperations(core, False, None, past_ts=at)
        try:
            before = yield from snapshot.get_many(KEYS)
            yield from self._stay_idle()
            after = yield from snapshot.get_many(KEYS)
        except ClientError as error:
            is_too_old = isinstance(error, SnapshotTooOldError) or snapshot.txn.phase is Phase.TOO_OLD
            if is_too_old and self._life_ms >= LIFE_MS_MIN and not self._was_hindered:
                raise Violation(f"the versions of an open snapshot were not kept: {error}") from error
            raise
        finally:
            snapshot.abandon()
        if (after != before or before[::2] != before[1::2]) and not self._cluster.drift.missed_us:
            raise Violation(f"the snapshot at {at or snapshot.txn.start_ts} read {before}, and later {after}")

    def _transaction(self, pair: tuple[bytes, bytes]) -> Plan[None]:
        txn = TxnOperations(self.txn_core, True, None, is_serializable=True)
        try:
            yield from txn.count_with(Action.INCREMENT, pair[0], 1)
            self._beats_ms[pair[0]] = self.core.now_ms()
            yield from self._stay_idle()
            silent_ms = self.core.now_ms() - self._beats_ms[pair[0]]
            if silent_ms > RENEWAL_MS + TICK_MS:
                raise Violation(f"the lock of transaction {txn.txn.start_ts} had no heartbeat for {silent_ms} ms")
            yield from txn.count_with(Action.INCREMENT, pair[1], 1)
            yield from txn.commit()
        except ClientError:
            yield from txn.roll_back()
            raise
