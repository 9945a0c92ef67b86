"""Clients that use a table: they read its definition, and insert rows across regions only under the one they have seen.

They share read leases (docs/design/tables.md). Another client changes the definition, and ends their locks by force.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import prefix_end
from flaredb.client.core.steps import Plan, Wait
from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.cluster.regions import ask_first_region
from flaredb.client.core.txn.operations import TxnOperations
from flaredb.client.core.txn.reads import gets
from flaredb.client.core.txn.resolving.old_locks import finish_all
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.client.core.txn.state.read_view import ReadView
from flaredb.client.txn.participation import Participation
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.world import MS, Violation
from flaredb.txn.commands import ScanLock

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

DEFINITION = b"d/table/definition"
ENTRIES, ROWS = b"d/table/entry/", b"x/table/row/"
WRITE_PAUSE_MS_MAX = 40
READ_PAUSE_MS_MAX = 200
CHANGE_PAUSE_MS_MAX = 2_000
SLOW_MS_MAX = 1_500

Client = tuple[TxnCore, TxnDriver]


class Definitions:
    """Runs the clients until the faults end, and checks the reads and the commits whose timestamps are known."""

    def __init__(self, cluster: SimCluster, connect: Callable[[str], Client]) -> None:
        self._cluster, self._world, self._connect = cluster, cluster.world, connect
        self._rng = cluster.world.rng("definitions")
        self._calls = 0
        self._reads_more = cluster.world.rng("definitions/reads").random() < 0.5
        """Most commits check another key too, and so have two phases."""
        self._changed_at: dict[int, int] = {}
        """The commit timestamp of each version of the definition."""
        self._inserts: list[tuple[int, int, int]] = []
        """The row, the version that it has followed, and its commit timestamp."""
        self._reads: list[tuple[int, int]] = []
        """The version that a snapshot has seen, and its timestamp."""

    def start(self) -> None:
        """Start the clients."""
        for number in range(self._cluster.options.workload.table_writers):
            client = self._connect(f"table{number}")
            if self._reads_more:
                self._stall_timestamps(client[0])
            self._repeat(client, self._insert, WRITE_PAUSE_MS_MAX)
        if self._cluster.options.workload.table_writers:
            self._repeat(self._connect("table-reader"), self._read, READ_PAUSE_MS_MAX)
            self._repeat(self._connect("table-change"), self._change, CHANGE_PAUSE_MS_MAX)

    def check(self) -> None:
        """Errors: Violation."""
        for version, ts in () if self._cluster.drift.missed_us else self._reads:
            if not self._held(version, ts):
                raise Violation(f"table: a snapshot at {ts} has read the wrong definition, version {version}")
        rows: set[int] = set()
        for row, version, ts in () if self._cluster.drift.missed_us else self._inserts:
            if row in rows:
                raise Violation(f"table: row {row} was inserted twice")
            rows.add(row)
            if not self._held(version, ts):
                raise Violation(f"table: row {row} committed at {ts}, when version {version} was not the definition")

    def _held(self, version: int, ts: int) -> bool:
        return self._changed_at.get(version, 0) <= ts < self._changed_at.get(version + 1, ts + 1)

    def _stall_timestamps(self, core: TxnCore) -> None:
        """Let some commits take their timestamp long after their prewrites."""
        timestamp = core.timestamp

        def stalled(*arguments: Any, **named: Any) -> Plan[int]:
            if core.local.under_way.commits and self._rng.random() < 0.03:
                yield Wait(self._rng.randrange(1, 2 * SLOW_MS_MAX))
            return (yield from timestamp(*arguments, **named))

        core.timestamp = stalled  # type: ignore[method-assign]

    def _repeat(self, client: Client, call: Callable[[TxnCore], Plan[None]], pause_ms_max: int) -> None:
        def ended(result: Any) -> None:
            if isinstance(result, Exception) and not isinstance(result, ClientError):
                raise result
            self._world.after(self._rng.randrange(pause_ms_max * MS), lambda: self._repeat(client, call, pause_ms_max))

        if not self._cluster.is_healing:
            client[1].start(call(client[0]), ended)

    def _read(self, core: TxnCore) -> Plan[None]:
        """Read now, or at the time of an earlier read."""
        core.stable_keys.note(DEFINITION, ROWS)
        deadline_ms, is_old = core.now_ms() + core.options.timeout_ms, self._reads and self._rng.random() < 0.3
        ts = self._rng.choice(self._reads[-20:])[1] if is_old else (yield from core.timestamp(deadline_ms))
        self._reads.append((int((yield from gets.get(core, ReadView(ts), DEFINITION, deadline_ms)) or 0), ts))

    def _insert(self, core: TxnCore) -> Plan[None]:
        rng, txn = self._rng, TxnOperations(core, False, None)
        self._calls += 1
        row, joined = self._calls - rng.choice((0, 0, 0, 5)), Participation(core, txn.txn, None)
        try:
            if rng.random() < (0.1 if self._reads_more else 0.5):
                joined.make_one_call()
                definition = yield from txn.get(DEFINITION)
            else:
                definition = yield from single_calls.get(core, DEFINITION, None)
                if self._reads_more:
                    yield from txn.get(ROWS)
            joined.require_value(DEFINITION, definition, is_stable=True)
            joined.require_value(b"%b%d" % (ROWS, row), None)
            prefixes = (ROWS, ENTRIES)[: rng.randint(1 + self._reads_more, 2)]
            yield from txn.put_many({b"%b%d" % (prefix, row): b"" for prefix in prefixes})
            if rng.random() < 0.01:
                yield Wait(rng.randrange(1, SLOW_MS_MAX))
            yield from txn.commit()
        except ClientError:
            yield from txn.roll_back()
            raise
        self._inserts.append((row, int(definition or 0), txn.txn.commit_ts))

    def _change(self, core: TxnCore) -> Plan[None]:
        deadline_ms, txn = core.now_ms() + core.options.timeout_ms, TxnOperations(core, False, None)
        if self._rng.random() < 0.5:
            ts, keys = (yield from core.timestamp(deadline_ms)), (DEFINITION, prefix_end(DEFINITION))
            answer, _ = yield from ask_first_region(core, keys, lambda low, high: ScanLock(ts, low, high), deadline_ms)
            yield from finish_all(core, answer.locks, deadline_ms)
        try:
            version = int((yield from txn.get(DEFINITION)) or 0) + 1
            yield from txn.put(DEFINITION, b"%d" % version)
            yield from txn.commit()
        except ClientError:
            yield from txn.roll_back()
            raise
        self._changed_at[version] = txn.txn.commit_ts
