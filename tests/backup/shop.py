"""Data of every kind, with the locks of clients that died. ``python -m tests.backup.shop DIR`` backs it up.

testdata/ has what that wrote with each release on PYTHONPATH, and the clock set to the past. Never rewrite those files.
"""

import asyncio
import subprocess
import sys

from flaredb.client.txn.cores import txn_core
from flaredb.testing import Cluster
from flaredb.txn.commands import Commit, Mutation, Op, Prewrite

SPLIT_KEYS = ["m"]
LONG = b"long" * 100
CENTURY_S = 100 * 365 * 86_400
RAW = {b"order/plain": b"1", b"order/lasting": b"2", b"zone": b"3"}
ORDERS = {b"order/%d" % number: LONG for number in (0, 1, 2, 3, 6, 7)}
OTHERS = dict.fromkeys((b"account/0", b"account/1", b"account/3", b"account/6", b"next/2", b"zone/3"), LONG)


async def die(db, keys, committed=0, prewritten=None, is_async=False, pause=None):
    """A transaction whose client dies after it has prewritten and committed the first so many keys.

    ``pause`` is called before the last key is prewritten.
    """
    core = txn_core(db._core)
    deadline_ms = core.now_ms() + 60_000
    start_ts = await db._run(core.timestamp(deadline_ms))

    async def send(key, command):
        return await db._run(core.call_with_retry(key, lambda _region: command, deadline_ms))

    for key in keys[:prewritten]:
        if pause and key == keys[-1]:
            await asyncio.to_thread(pause)
        more = {"use_async_commit": True, "secondaries": keys[1:] if key == keys[0] else []} if is_async else {}
        assert not (await send(key, Prewrite([Mutation(Op.PUT, key, LONG)], keys[0], start_ts, 1, **more))).errors
    commit_ts = await db._run(core.timestamp(deadline_ms))
    for key in keys[:committed]:
        assert (await send(key, Commit([key], start_ts, commit_ts))).error is None


async def fill(cluster):
    async with cluster.aio_connect(timeout=60) as db:
        await db.put_many(RAW)
        await db.put(b"order/lasting", b"2", ttl=CENTURY_S)
        await die(db, [b"account/0", b"order/0"], committed=2)
        await die(db, [b"account/1", b"order/1"], committed=1)
        await die(db, [b"next/2", b"order/2"], committed=1)
        await die(db, [b"account/3", b"order/3", b"zone/3"], is_async=True)
        await die(db, [b"account/4", b"order/4"])
        await die(db, [b"account/5", b"order/5", b"zone/5"], prewritten=2, is_async=True)
        await die(db, [b"account/6", b"order/6", b"order/7"], committed=2)


def main(directory):
    with Cluster(1, split_keys=SPLIT_KEYS) as cluster, cluster.connect() as db:
        asyncio.run(fill(cluster))
        db.put(b"order/expired", b"4", ttl=600)
        for words in (
            ["backup", "create", f"{directory}/all"],
            ["backup", "create", f"{directory}/orders", "--prefix", "order/"],
            ["ctl", "config", "set", "backup-keep", "33"],
            ["ctl", "pd", "backup", f"{directory}/pd.json"],
        ):
            subprocess.run([sys.executable, "-m", "flaredb", *words, "--pd", cluster.url], check=True)


if __name__ == "__main__":
    main(sys.argv[1])
