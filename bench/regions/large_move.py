"""A region of small rows grows to its limit, splits, and moves under load while PD restarts:
``python -m bench large_move [--split-mib N] [--snapshot-rate 1MiB] [--data-dir DIR]``.

It fails unless the move ends with the replica that it began with and with one snapshot, and the new replica then
serves every row as it was last written. With the default limit it needs about 15 GiB of disk.
"""

from __future__ import annotations

import argparse
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import count, zip_longest
from random import Random
from typing import Any

from bench.harness.demo import await_true
from bench.harness.move_rig import MoveRig

import flaredb
from flaredb.status.pd_answers import Region
from flaredb.status.pd_http import PdRefused, PdUnreachable

BATCH_ROWS = 500
LOADERS = 4
CALL_SECONDS = 300.0
WAIT_SECONDS = 3_600.0
STORES = {"raftstore": {"raft-base-tick-interval": "200ms"}}
"""Elections that bear a machine whose cores are all busy."""


def key(number: int) -> bytes:
    """The key of a row."""
    return b"row/%010d" % number


def value(number: int, version: int = 0) -> bytes:
    """About 60 bytes of JSON."""
    return b'{"id":%d,"version":%d,"cents":%d,"ref":"%08x"}' % (
        number,
        version,
        number % 9973,
        number * 2654435761 % 2**32,
    )


def grow(rig: MoveRig, db: flaredb.Database) -> int:
    """Append rows until the region has split. Returns their number."""
    batches, has_split = count(), threading.Event()

    def load() -> None:
        while not has_split.is_set():
            first = next(batches) * BATCH_ROWS
            rows = {key(number): value(number) for number in range(first, first + BATCH_ROWS)}
            db.put_many(rows, idempotent=True, timeout=CALL_SECONDS)

    with ThreadPoolExecutor(LOADERS) as pool:
        loaders = [pool.submit(load) for _ in range(LOADERS)]
        try:
            while not has_split.wait(0.2) and len(rig.pd.regions()) == 1 and not any(each.done() for each in loaders):
                pass
        finally:
            has_split.set()
        for loader in loaders:
            loader.result()
    return next(batches) * BATCH_ROWS


def overwrite(db: flaredb.Database, rows: int, stop: threading.Event) -> dict[int, int]:
    """Overwrite random ones of the first rows until told to stop. Returns their last versions."""
    rng = Random(1)
    versions: dict[int, int] = {}
    for version in count(1):
        if stop.is_set():
            break
        chosen = dict.fromkeys(rng.sample(range(rows), 10), version)
        db.put_many({key(number): value(number, version) for number in chosen}, idempotent=True, timeout=CALL_SECONDS)
        versions |= chosen
    return versions


def await_region(rig: MoveRig, region_id: int, condition: Any, what: str) -> Region:
    """The region, once it meets the condition. PD may be starting meanwhile."""
    found: list[Region] = []

    def is_met() -> bool:
        try:
            region = rig.pd.region(region_id)
        except (PdUnreachable, PdRefused):
            return False
        found[:] = [region] if region is not None and region.leader_store_id and condition(region) else []
        return bool(found)

    await_true(is_met, WAIT_SECONDS, what)
    return found[0]


def move(rig: MoveRig, region: Region, target: int) -> None:
    """Move a follower, and restart PD while its snapshot travels."""
    source = next(peer.store_id for peer in region.peers if peer.store_id != region.leader_store_id)
    began_s = time.time()
    rig.order("transfer-peer", region.id, from_store_id=source, to_store_id=target)
    during = await_region(rig, region.id, lambda now: len(now.peers) == 4, "the learner")
    learner = next(peer for peer in during.peers if peer.store_id == target)
    await_true(lambda: rig.pd.store(target).receiving_snapshots > 0, WAIT_SECONDS, "the snapshot")
    rig.local.pd.kill()
    rig.local.pd.start()
    after = await_region(rig, region.id, lambda now: len(now.peers) == 3, "the end of the move")
    if learner.id not in {peer.id for peer in after.peers}:
        raise SystemExit(f"the move was given up: {rig.operators()}")
    sent = [line for _, line in rig.log_lines(began_s) if line.event == "snapshot sent"]
    if len(sent) != 1:
        raise SystemExit(f"{len(sent)} snapshots were sent, not one")


def verify(db: flaredb.Database, rows: int, versions: dict[int, int]) -> None:
    """Errors: SystemExit for the first row that is wrong, missing or extra."""
    expected = ((key(number), value(number, versions.get(number, 0))) for number in range(rows))
    for wanted, found in zip_longest(expected, db.scan(prefix=b"row/")):
        if found is None or wanted != tuple(found):
            raise SystemExit(f"expected {wanted!r}, found {found!r}")


def run(split_mib: int, snapshot_rate: str, data_dir: str | None) -> None:
    """See the module. ``split_mib`` 0 and an empty ``snapshot_rate`` mean the defaults."""
    config: dict[str, Any] = {}
    if split_mib:
        config["coprocessor"] = {"region-split-size": f"{split_mib}MiB"}
    if snapshot_rate:
        config["server"] = {"snap-io-max-bytes-per-sec": snapshot_rate}
    began_s = time.monotonic()

    def tell(text: str) -> None:
        print(f"{time.monotonic() - began_s:6.0f} s  {text}", flush=True)

    with MoveRig(3, (), data_dir, config, STORES) as rig, flaredb.open(rig.local.url) as db:
        rig.set(**{"max-store-down-time": "30m", "max-merge-region-size": 0})
        rig.hold_still()
        rig.pd.delete("/schedulers/balance-hot-region-scheduler")  # it would split the region by its load
        rows = grow(rig, db)
        first_id = rig.regions()[0].id
        region = await_region(rig, first_id, lambda now: now.size_mib and not now.pending, "the first piece")
        tell(f"the region has split at {rows} rows; its first piece has {region.size_mib} MiB and {region.keys} keys")
        target, stop = rig.add_store().store_id, threading.Event()
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(overwrite, db, rows // 2, stop)
            try:
                move(rig, region, target)
            finally:
                stop.set()
            versions = writer.result()
        tell(f"it has moved through a restart of PD, with one snapshot; {len(versions)} rows were overwritten")
        rig.order("transfer-leader", region.id, to_store_id=target)
        await_region(rig, region.id, lambda now: now.leader_store_id == target, "the new replica's leadership")
        verify(db, rows, versions)
        tell(f"all {rows} rows are right, with the new replica as the leader")


def main(argv: list[str] | None = None) -> None:
    """Read the options and run."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--split-mib", type=int, default=0, help="region-split-size; by default that of a store")
    parser.add_argument("--snapshot-rate", default="", help="snap-io-max-bytes-per-sec, to make a small move last")
    parser.add_argument("--data-dir")
    options = parser.parse_args(argv)
    run(options.split_mib, options.snapshot_rate, options.data_dir)
