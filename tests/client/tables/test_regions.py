"""A table that spans regions, on real processes: its writers lease the definition, and other programs change it."""

import asyncio
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count
from threading import Event

import pytest

import flaredb
from flaredb.backup import create, restore
from flaredb.backup.storage import open_storage
from flaredb.client.core.txn.reads import read_leases
from flaredb.model.keys import encode_memcomparable
from flaredb.rpc.pd import PdClient
from flaredb.testing import Cluster
from flaredb.tuples import pack
from tests.client.tables.issues import declare, issue
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]

CUTS = ["hex:" + encode_memcomparable(pack(("table", "issues", part))).hex() for part in ("index", "row")]


@pytest.mark.parametrize("release", [None, LAST])
def test_indexes_are_built_beside_writers_that_hold_leases(release, tmp_path, monkeypatch):
    monkeypatch.setattr(read_leases, "USES_PER_S_MIN", 0)
    environment = os.environ | (environment_of(release, tmp_path) if release else {})
    numbers, is_over = count(), Event()

    def write(db, has_lease):
        issues = declare(db, {})

        def work(txn):
            issues.within(txn).put(issue(next(numbers)))
            return txn

        while not is_over.wait(0.02):
            if db.run_transaction(work, timeout=HANG_S)._operations.txn.attempt.leased:
                has_lease.set()

    with Cluster(stores=1, split_keys=CUTS) as cluster, ExitStack() as stack:
        clients = [stack.enter_context(flaredb.open(cluster.url, timeout=HANG_S)) for _ in range(2)]
        pool, leases = stack.enter_context(ThreadPoolExecutor()), [Event(), Event()]
        stack.callback(is_over.set)
        declare(clients[0], {}).put(issue(next(numbers)))
        writers = [pool.submit(write, *each) for each in zip(clients, leases, strict=True)]
        assert all(each.wait(HANG_S) for each in leases)
        command = [sys.executable, "-m", "tests.client.tables.programs", "build", cluster.url, "0"]
        subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, timeout=HANG_S, check=True)
        for each in leases:
            each.clear()
            assert each.wait(HANG_S)
        is_over.set()
        for writer in writers:
            writer.result()
        issues = declare(clients[0])
        assert issues.check()
        assert issues.index("slug").count() == issues.count() > 0
        issues.drop()
        assert not declare(clients[1], {}).count()


def test_a_write_after_a_restore_follows_the_restored_definition(tmp_path, monkeypatch):
    monkeypatch.setattr(read_leases, "USES_PER_S_MIN", 0)
    storage, numbers = open_storage(str(tmp_path)), count(1)

    async def with_pd(call, *arguments):
        pd = PdClient([cluster.url.split("//")[-1]])
        try:
            return await call(pd, storage, *arguments)
        finally:
            await pd.close()

    def work(txn):
        issues.within(txn).put(issue(next(numbers)))
        return txn

    with Cluster(stores=1, split_keys=CUTS) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        declare(db).put(issue(0))
        manifest = asyncio.run(with_pd(create.create_backup, create.Options()))
        declare(db).drop_index("slug")
        issues, leases = declare(db, {}), set()
        while len(leases) < 3:  # ends right after a renewal
            leases.add(db.run_transaction(work)._operations.txn.attempt.leased_until_ts)
        asyncio.run(with_pd(restore.restore_backup, manifest, restore.Options(replaces=True)))
        issues.put(issue(next(numbers)))
        with flaredb.open(cluster.url, timeout=HANG_S) as without_lease:
            assert declare(without_lease).check()
