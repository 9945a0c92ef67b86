"""Workloads on real stores, for what the simulator lacks: RocksDB."""

from __future__ import annotations

import os
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from unittest.mock import patch

from bench.ab.switches import source_without
from bench.ab.virtual import Figures
from bench.ab.workloads import BATCH, VALUE, Off, key
from bench.harness.demo import await_true
from bench.harness.machine import cpu_seconds
from bench.harness.move_rig import MoveRig
from bench.harness.official_client import connected

import flaredb
from flaredb.txn.rows import encode_key


@contextmanager
def real_cluster(off: Off, stores: int = 1, bounds: Iterable[bytes] = ()) -> Iterator[MoveRig]:
    """A cluster without these optimisations, whose regions are divided at ``bounds``."""
    split_keys = ["hex:" + encode_key(bound).hex() for bound in sorted(bounds)]
    with tempfile.TemporaryDirectory() as directory:
        source = source_without(off, Path(directory) / "source")
        with patch.dict(os.environ, PYTHONPATH=str(source)), MoveRig(stores, split_keys) as cluster:
            cluster.set(**{"merge-schedule-limit": 0})
            yield cluster


def raw_queue(off: Off, _seed: int, jobs: int = 20_000, at_once: int = 10) -> Figures:
    """Jobs arrive in batches, and a worker reads and deletes the first ones. The run includes the store's purges."""
    with real_cluster(off) as cluster, flaredb.connect(cluster.url, timeout=60) as db:
        before_s = cpu_seconds(cluster.pids)
        for first in range(0, jobs, BATCH):
            db.put_many({key(number): VALUE for number in range(first, first + BATCH)})
            while taken := dict(db.scan(limit=at_once)):
                db.delete_many(list(taken))
        return {"CPU ms": (cpu_seconds(cluster.pids) - before_s) * 1_000 * at_once / jobs}


def new_replica(off: Off, seed: int, rows: int = 100_000) -> Figures:
    """A second store gets a replica of rows of 1 KB. The figures are that store's."""
    with real_cluster(off) as cluster, flaredb.connect(cluster.url, timeout=60) as db:
        cluster.hold_still()
        rng, store = Random(seed), cluster.add_store()
        for first in range(0, rows, BATCH):
            db.put_many({key(number): rng.randbytes(1_000) for number in range(first, first + BATCH)})
        before_s = cpu_seconds([store.child.pid])
        cluster.set(**{"max-replicas": 2})
        await_true(lambda: cluster.are_whole(2), 120, "the new replica")
        io = dict(line.split(": ") for line in Path(f"/proc/{store.child.pid}/io").read_text().splitlines())
        return {"MB written": int(io["wchar"]) / 1e6, "CPU ms": (cpu_seconds([store.child.pid]) - before_s) * 1_000}


def first_scan(off: Off, _seed: int, rows: int = 1_000_000) -> Figures:
    """All keys but the last are deleted. TiKV's Python client scans for that one, and again if it times out."""
    with real_cluster(off) as cluster, flaredb.open(cluster.url, timeout=60) as db:
        batches = [range(first, first + BATCH) for first in range(0, rows, BATCH)]
        for batch in [*batches, [rows]]:
            db.put_many(dict.fromkeys(map(key, batch), b"v"))
        filled_s = cpu_seconds(cluster.pids)
        for batch in batches:
            db.delete_many(list(map(key, batch)))
        with connected(cluster.pd_address, "TransactionClient") as client:
            snapshot, deleted_s = client.snapshot(client.current_timestamp(), False), cpu_seconds(cluster.pids)

            def finds_last() -> bool:
                try:
                    return bool(snapshot.scan(key(0), key(rows + 1), 1) == [(key(rows), b"v")])
                except Exception as error:  # the client has no class of its own
                    print(f"the scan has failed: {error}", file=sys.stderr)
                    return False

            await_true(finds_last, 120, "a scan that succeeds")
        return {"CPU s": cpu_seconds(cluster.pids) - deleted_s, "CPU s of the deletes": deleted_s - filled_s}
