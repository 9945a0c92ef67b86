"""The CPU time that three stores spend on one change, at two sizes: the second part of ``python -m bench steady``."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.request import ProxyHandler, build_opener

from bench.backups.continuous_backup import PATIENCE_S
from bench.harness.demo import pause
from bench.harness.flare_cluster import FlareCluster

import flaredb

VALUE_BYTES = 86
BATCH_ROWS = 2_000
REFILL_ROWS = 300
TRIMS = 5
PUTS = 100
ROWS_PER_TOMBSTONE = 2_000
QUIET_S = 2
SETTINGS = {"server": {"idle-poll": "0s"}, "raftstore": {"pd-store-heartbeat-tick-interval": "500ms"}}
"""The stores do not poll while they are idle, and learn of a safe point well within QUIET_S."""

GROWING = {
    "rows": "a small range delete beside a watch",
    "backlog": "an event of a watch",
    "tombstones": "a put into an emptied range",
}


class Costs:
    """Microseconds of CPU time for each kind of change."""

    def __init__(self, cluster: FlareCluster, db: flaredb.Database, rows: int) -> None:
        self._cluster, self._db, self._rows = cluster, db, rows
        self.us: dict[str, float] = {}

    @contextmanager
    def _timed(self, name: str, changes: int) -> Iterator[None]:
        before_s = self._cluster.cpu_s()
        yield
        self.us[name] = max(self._cluster.cpu_s() - before_s, 0.01) * 1e6 / changes  # the clock has ticks of 10 ms

    def _write(self) -> None:
        for first in range(0, self._rows, BATCH_ROWS):
            numbers = range(first, min(first + BATCH_ROWS, self._rows))
            self._db.put_many({b"row/%010d" % number: bytes(VALUE_BYTES) for number in numbers})

    def watch(self) -> None:
        """Write the rows, read them as a backlog, and trim a log beside them."""
        after = self._db.new_id()
        self._write()
        with self._db.watch(after=after) as watch:
            with self._timed("backlog", self._rows):
                for _ in range(self._rows):
                    watch.next(PATIENCE_S)
            with self._timed("rows", TRIMS):
                for _ in range(TRIMS):
                    self._refill(b"log/", 0)
                    for _ in range(2 * REFILL_ROWS):
                        watch.next(PATIENCE_S)

    def _refill(self, prefix: bytes, turn: int) -> None:
        self._db.put_many({b"%b%05d/%03d" % (prefix, turn, number): b"" for number in range(REFILL_ROWS)})
        self._db.delete_range(prefix=prefix)

    def collect(self) -> None:
        """Overwrite the rows, and wait until the stores have collected the old versions and write no more."""
        self._write()
        with self._timed("write", self._rows):
            self._write()
        pd, written_ts, end_s = self._cluster.pd, self._db.new_id(), time.monotonic() + PATIENCE_S
        pause(2 * QUIET_S)
        with self._timed("collect", self._rows):
            pd.post("/config", {"gc-life-time": "3s"})
            while pd.get("/gc/safepoint")["gc_safe_point"] < written_ts:
                if time.monotonic() > end_s:
                    raise TimeoutError("the GC safe point does not rise")
                self._db.new_id()
                pause(0.2)
            pd.post("/config", {"gc-life-time": "24h"})
            last = -1
            while last != (last := self._log_entries()):
                pause(QUIET_S)

    def _log_entries(self) -> int:
        pd, entries = self._cluster.pd, 0
        address = pd.get("/stores")["stores"][0]["store"]["status_address"]
        for region in pd.regions():
            with build_opener(ProxyHandler({})).open(f"http://{address}/region/{region.id}", None, PATIENCE_S) as page:
                entries += json.load(page)["raft_state"]["last_index"]
        return entries

    def put(self) -> None:
        """Put into a range that was filled and emptied again and again."""
        for turn in range(max(self._rows // ROWS_PER_TOMBSTONE, 1)):
            self._refill(b"outbox/", turn)
        with self._timed("tombstones", PUTS):
            for number in range(PUTS):
                self._db.put(b"outbox/last/%03d" % number, b"")


def measure(rows: int, data_dir: str | None) -> dict[str, float]:
    """All costs on a new cluster."""
    cluster = FlareCluster(config=SETTINGS, has_defaults=True, data_dir=data_dir)
    with cluster, flaredb.open(cluster.url, timeout=PATIENCE_S) as db:
        costs = Costs(cluster, db, rows)
        for part in (costs.collect, costs.watch, costs.put):
            part()
    return costs.us


def report(rows: int, data_dir: str | None) -> None:
    """Print each figure beside its goal."""
    small, large = measure(rows, data_dir), measure(10 * rows, data_dir)
    print(
        f"a version: {large['write']:.0f} us to write it in a batch, {large['collect']:.0f} us to collect it: "
        f"{large['collect'] / large['write']:.1f} times (goal: at most 1)"
    )
    for name, change in GROWING.items():
        print(
            f"ten times the {name}: {change} takes {large[name]:,.0f} us instead of {small[name]:,.0f}: "
            f"{large[name] / small[name]:.1f} times (goal: at most 1.5)"
        )
