"""A bank under load loses all nodes and their disks, and is restored elsewhere from a bucket."""

# ruff: noqa: F811

import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count
from random import Random

import flaredb
from flaredb.backup.storage import open_storage
from flaredb.backup.windows import find_windows
from flaredb.local.waiting import wait_until
from flaredb.model.errors import FlareDBError
from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.testing import Cluster
from tests.backup.test_s3 import bucket, pytestmark  # noqa: F401
from tests.integration.test_backup import flaredb as command
from tests.patience import HANG_S

ACCOUNTS = [b"account/%02d" % number for number in range(40)]
OPENING = 1_000
TELLERS = 4
LOST_S_MAX = 10


def transfer(name, source, target, amount, txn):
    balances = [int(value) for value in txn.get_many([source, target])]
    txn.put_many({source: b"%d" % (balances[0] - amount), target: b"%d" % (balances[1] + amount)})
    txn.put(name, b"%b %b %d" % (source, target, amount))


def tell(db, teller, acknowledged, ended):
    rng = Random(teller)
    for number in count():
        if ended.is_set():
            return
        name = b"ledger/%d/%06d" % (teller, number)
        with suppress(FlareDBError):
            db.run_transaction(partial(transfer, name, *rng.sample(ACCOUNTS, 2), rng.randint(1, 50)), timeout=5)
            acknowledged[name] = time.monotonic()


def test_the_sums_are_right_and_only_seconds_are_missing(bucket, tmp_path):
    place, acknowledged, ended = f"{bucket}/bank", {}, threading.Event()

    def has_long_window():
        """So a restore of the base alone would lack too much."""
        return any(each.until - each.bases[-1].timestamp >> LOGICAL_BITS > LOST_S_MAX * 1_000 for each in windows())

    windows = partial(find_windows, open_storage(place))
    with (
        Cluster(3, split_keys=["account/20", "ledger/"], directory=tmp_path / "disks") as cluster,
        flaredb.open(cluster.url, timeout=HANG_S) as db,
        ThreadPoolExecutor(TELLERS) as pool,
    ):
        db.put_many(dict.fromkeys(ACCOUNTS, b"%d" % OPENING))
        tellers = [pool.submit(tell, db, teller, acknowledged, ended) for teller in range(TELLERS)]
        try:
            command(cluster, "ctl", "config", "set", "backup-window", "1d")
            command(cluster, "ctl", "config", "set", "backup-place", place)
            assert wait_until(has_long_window, 2 * HANG_S)
            enough = len(acknowledged) + 50
            assert wait_until(lambda: len(acknowledged) >= enough, HANG_S)
            killed_s = time.monotonic()
            for number in cluster.stores:
                cluster.kill(number)
            cluster.kill_pd()
        finally:
            ended.set()
    for teller in tellers:
        teller.result()
    shutil.rmtree(tmp_path / "disks")

    with Cluster(3) as elsewhere, flaredb.open(elsewhere.url, timeout=HANG_S) as db:
        command(elsewhere, "backup", "restore", place, "--as-of", "latest")
        balances = {key: int(value) for key, value in db.scan(prefix=b"account/")}
        ledger = dict(db.scan(prefix=b"ledger/"))
    assert sum(balances.values()) == OPENING * len(ACCOUNTS)
    for source, target, amount in map(bytes.split, ledger.values()):
        balances[source] += int(amount)
        balances[target] -= int(amount)
    assert balances == dict.fromkeys(ACCOUNTS, OPENING)
    lost_s = max((killed_s - at_s for name, at_s in acknowledged.items() if name not in ledger), default=0)
    print(f"{len(ledger)} of {len(acknowledged)} transfers are restored; {lost_s:.1f} s are missing")
    assert lost_s <= LOST_S_MAX
