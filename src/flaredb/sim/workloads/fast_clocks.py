"""A client that sends timestamps ahead of PD's, in reads and writes, with true, false and no signatures.

The checks of the other clients notice if that harms their transactions. This one checks that its own commits are seen.
See docs/design/pd.md#signatures.
"""

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from flaredb.client.core.errors import ClientError
from flaredb.client.core.limits import ClientOptions
from flaredb.client.core.retry import Core
from flaredb.client.core.steps import Plan, Query, Wait
from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.signed_timestamps import sign
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.sim.machines.txn_driver import TxnDriver
from flaredb.sim.workloads.official_clients import ask
from flaredb.sim.world import MS, Violation
from flaredb.txn import commands as c

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

AHEAD_MS = (0, 2, 200, 1_500, 60_000)
CALL_MS = 4_000
TTL_MS = 500


class FastClock:
    """Reads in the regions of the accounts, and writes keys of its own."""

    def __init__(self, cluster: SimCluster, name: str) -> None:
        self._cluster, self._name = cluster, name
        self._rng = cluster.world.rng(name)
        self._core = TxnCore(Core(ClientOptions(), lambda: cluster.world.now_us // MS, self._rng))
        self._driver = TxnDriver(cluster, name, self._core)

    def start(self) -> None:
        """Send commands until the cluster heals."""

        def finish(error: Exception | None) -> None:
            if error is not None:
                raise error

        self._driver.start(self._run(), finish)

    def _run(self) -> Plan[None]:
        while not self._cluster.is_healing:
            with suppress(ClientError):
                ts = yield from self._now()
                # PD's counter never gets so high here, so no other transaction has this timestamp.
                ahead = ts + (self._rng.choice(AHEAD_MS) << LOGICAL_BITS) + (1 << LOGICAL_BITS - 1)
                self._driver.forged_ts = self._rng.choice((None, sign(ahead, b"guess"), b""))
                yield from self._rng.choice((self.read, self.write))(ts, ahead)
            yield Wait(self._rng.randrange(1, 400))

    def read(self, ts: int, ahead: int) -> Plan[None]:
        """Send a command that would raise the ``max_ts`` of a store with accounts."""
        key = b"k%03d.f" % self._rng.randrange(1_000)
        commands: tuple[Any, ...] = (
            c.KvGet(key, ahead),
            c.KvBatchGet([key], ahead),
            c.KvScan(key, key + b"\0", 1, ahead),
            c.ScanLock(ahead, key, key + b"\0"),
            c.CheckTxnStatus(key, ts, ahead, ts),
            c.CheckTxnStatus(key, ts, ts, ahead),
            c.CheckSecondaryLocks([key], ahead),
            c.Cleanup(key, ahead),
        )
        yield from self._ask(key, self._rng.choice(commands))

    def write(self, ts: int, ahead: int) -> Plan[None]:
        """Try to commit a key in the future."""
        key = b"j.%b.%d" % (self._name.encode(), ts)
        in_one_phase = [(ahead, 0, True), (ts, ahead, True)] if self._core.options.one_phase_commit else []
        start_ts, min_commit_ts, is_one_phase = self._rng.choice([*in_one_phase, (ts, 0, False)])
        mutations = [c.Mutation(c.Op.PUT, key, b"v")]
        prewrite = c.Prewrite(mutations, key, start_ts, TTL_MS, 1, min_commit_ts, try_one_pc=is_one_phase)
        commit_ts = (yield from self._ask(key, prewrite)).one_pc_commit_ts
        if not is_one_phase:
            ahead += (yield from self._now()) - ts  # above the reads that came before the lock
            finish: Any = self._rng.choice((c.Commit([key], ts, ahead), c.ResolveLock({ts: ahead}, [key])))
            if (yield from self._ask(key, finish)).error is None:
                commit_ts = ahead
            else:
                yield from self._ask(key, c.BatchRollback([key], ts))
        if commit_ts > (now_ts := (yield from self._now())):
            raise Violation(f"{self._name}: the commit at {commit_ts} is hidden from a later read at {now_ts}")

    def _now(self) -> Plan[int]:
        return self._core.timestamp(self._core.now_ms() + CALL_MS)

    def _ask[T](self, key: bytes, command: Query[T]) -> Plan[T]:
        return ask(self._core, key, command, self._core.now_ms() + CALL_MS)
