"""Workloads on real stores, for what the simulator lacks: RocksDB."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random
from unittest.mock import patch

from bench.ab.switches import source_without
from bench.ab.virtual import Figures
from bench.ab.workloads import BATCH, Off, key
from bench.harness.demo import await_true
from bench.harness.machine import cpu_seconds
from bench.harness.move_rig import MoveRig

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
