"""Clusters go on with this release: server by server from the last one, and by a full stop from earlier ones."""

import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

import pytest

import flaredb
from flaredb import __version__
from flaredb.local.probe import asked_again, status_json
from flaredb.local.waiting import wait_until
from flaredb.server.data_format import FORMAT, VERSION_FILE
from flaredb.store.messages import INSTALLED
from flaredb.testing import Cluster as KeptCluster
from tests.cli.rig import run
from tests.integration.cluster import Cluster
from tests.integration.upgrade_load import Load
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]

FIRST_FORMAT = ROOT / "tests" / "integration" / "testdata" / "first-format.tar.xz"
"""PD and three stores of format 1, killed while store 2 was down. Each of two regions had 150 rows; every tenth row was
deleted."""


SHORT_LOGS = {
    "raftstore": {
        "raft-log-gc-threshold": 5,
        "raft-log-gc-count-limit": 20,
        "raft-log-gc-tick-interval": "200ms",
        "pd-store-heartbeat-tick-interval": "500ms",
    }
}


def test_a_cluster_of_the_first_format_goes_on(tmp_path: Path) -> None:
    with tarfile.open(FIRST_FORMAT) as archive:
        archive.extractall(tmp_path, filter="data")
    with KeptCluster(3, split_keys=["m"], directory=tmp_path) as cluster, cluster.connect() as raw:
        kept = {b"%s%03d" % (b"az"[at % 2 :][:1], at): b"value %d" % at for at in range(300) if at % 10}
        assert dict(raw.scan(limit=None)) == {**kept, b"swapped": b"once", b"after": b"kill"}
        raw.put(b"new", b"row", ttl=600)
        with flaredb.open(cluster.url, timeout=HANG_S) as db:
            db.put(b"new", b"transaction")
    assert f"format {FORMAT}\n" in (tmp_path / "store-2" / VERSION_FILE).read_text()


@pytest.mark.parametrize("is_pd_first", nightly_after(1, [True, False]))
def test_the_last_release_is_upgraded_under_load_and_taken_back(tmp_path: Path, is_pd_first: bool) -> None:
    """The guide upgrades PD first. But where a machine has a store and a member, PD's leader may be the last."""
    former = environment_of(LAST, tmp_path)
    cluster = cluster_of(LAST, tmp_path, config=SHORT_LOGS, pds=3)

    def change_pd(environment: dict[str, str]) -> None:
        """The leader in the middle: it may be followed by either version."""
        leader = cluster.pd_leader()
        first, last = (member for member in cluster.pds if member is not leader)
        for member in (first, leader, last):
            member.kill()
            member.environment = environment
            member.start()
            member.wait_ready(HANG_S)
            load.await_progress()

    def change_stores(environment: dict[str, str]) -> None:
        for number in (1, 2, 3):
            restart_store(cluster, number, environment, by_snapshot=number == 1)
            load.db.put_many({b"log/%d" % at: b"v" for at in range(300)})
            load.db.delete_range(prefix=b"log/")
            assert not load.db.count(prefix=b"log/")
            for value in (b"%d" % at for at in range(10)):
                load.db.put(b"price", value)
                assert from_replicas.get(b"price") == value
            load.await_progress()
            cluster.wait_for(lambda: run("status", "--pd", cluster.pd_address).code == 0)

    with (
        cluster,
        Load(cluster.pd_address, former, LAST) as load,
        flaredb.open(cluster.pd_address, timeout=HANG_S, replica_read=True) as from_replicas,
    ):
        load.await_progress()
        assert not upgraded(tmp_path), "the former version runs"
        steps = [change_pd, change_stores] if is_pd_first else [change_stores, change_pd]
        for change in steps:
            change({})
        assert upgraded(tmp_path) == 6
        for change in reversed(steps):
            change(former)
        assert not upgraded(tmp_path)


WRITER = """
import sys, flaredb
with flaredb.connect(sys.argv[1], timeout=300) as old:
    old.put_many({b"raw/%d" % at: b"v" for at in range(100)})
    old.run_transaction(lambda txn: txn.put_many({b"A": b"1", b"z": b"2"}))
"""


@pytest.mark.parametrize("release", nightly_after(1, ["0.2.0", "0.5.0", "0.10.0"]))
def test_an_earlier_release_is_upgraded_by_a_full_stop_that_a_lost_store_misses(tmp_path: Path, release: str) -> None:
    """PD keeps the old version in that store's record. Programs get all calls nevertheless."""
    with cluster_of(release, tmp_path) as cluster:
        command = [sys.executable, "-P", "-c", WRITER, cluster.pd_address]
        subprocess.run(command, env=environment_of(release, tmp_path), check=True, timeout=HANG_S)
        for child in (*(store.child for store in cluster.stores), cluster.pd):
            child.kill()
            child.environment = {}
        cluster.restart_pd()
        cluster.restart(1)
        cluster.restart(2)
        with flaredb.open(cluster.pd_address, timeout=HANG_S) as db, flaredb.connect(cluster.pd_address) as raw:
            assert dict(db.scan()) == {b"A": b"1", b"z": b"2"}
            assert raw.count(prefix=b"raw/", timeout=HANG_S) == 100
            with db.watch(prefix=b"brief") as watch:
                db.put(b"brief", b"1", ttl=600)
                assert watch.next(HANG_S).value == b"1"
        cluster.restart(3)
        cluster.wait_for(lambda: run("status", "--pd", cluster.pd_address).code == 0)


def cluster_of(release: str, directory: Path, **options: Any) -> Cluster:
    """Three stores and PD, which will start with that release."""
    cluster = Cluster(directory, 3, **options)
    for child in (*cluster.pds, *(store.child for store in cluster.stores)):
        child.environment = environment_of(release, directory)
    for path in directory.glob("store-*.toml") if release in ("0.1.0", "0.2.0") else ():  # they refuse this setting
        lines = path.read_text().splitlines(keepends=True)
        path.write_text("".join(line for line in lines if "memory-usage-limit" not in line))
    return cluster


def restart_store(cluster: Cluster, number: int, environment: dict[str, str], *, by_snapshot: bool) -> None:
    installed = cluster.log(number).count(INSTALLED)
    cluster.stop_store(number)
    if by_snapshot:
        outrun(cluster, number)
    cluster.store(number).child.environment = environment
    cluster.restart(number)
    if by_snapshot:
        cluster.wait_for(lambda: cluster.log(number).count(INSTALLED) >= installed + 2)


def outrun(cluster: Cluster, stopped: int) -> None:
    """Wait until the other stores have dropped the log entries that a stopped one needs next."""
    others = [store.ports.status_address for store in cluster.stores if store.number != stopped]
    paths = [(address, f"/region/{region.id}") for address in others for region in cluster.probe().regions()]

    def state(path: tuple[str, str]) -> Any:
        return asked_again(lambda: status_json(*path), HANG_S)

    last = {path: state(path)["raft_state"]["last_index"] for path in paths}
    cluster.wait_for(lambda: all(state(at)["apply_state"]["truncated_index"] > last[at] for at in paths))


def upgraded(directory: Path) -> int:
    return sum(__version__ in file.read_text() for file in directory.glob(f"*/{VERSION_FILE}"))


def test_the_former_version_is_refused_on_a_newer_directory(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3) as cluster:
        cluster.stop_store(2)
        version = next(tmp_path.glob(f"*2/{VERSION_FILE}"))
        version.write_text(f"format {FORMAT + 1}\nFlareDB 99.0\n")
        child = cluster.store(2).child
        child.start()
        assert wait_until(lambda: not child.is_running(), HANG_S)
        assert child.exit_code == 2
        assert "Start version 99.0 or newer on it" in child.log_tail()
