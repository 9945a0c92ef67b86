"""Clusters go on with a newer version: on old data directories, and store by store while clients write."""

from __future__ import annotations

import fcntl
import io
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import flaredb
from flaredb import __version__, errors
from flaredb.cli.doctor.examine import examine
from flaredb.local.probe import asked_again, status_json
from flaredb.local.waiting import wait_until
from flaredb.model.features import Feature
from flaredb.server.data_format import FORMAT, PLAIN_FORMAT, VERSION_FILE, check_format
from flaredb.store.messages import INSTALLED
from flaredb.testing import Cluster as KeptCluster
from tests.integration.cluster import Cluster
from tests.integration.upgrade_load import Load
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

pytestmark = [pytest.mark.process, pytest.mark.thorough]

FIRST_FORMAT = ROOT / "tests" / "integration" / "testdata" / "first-format.tar.xz"
"""PD and three stores of format 1, killed while store 2 was down. Each of two regions had 150 rows; every tenth row was
deleted."""

FIRST = "c3079db7e8b9f9fa6a7f7d25ea5b2a2af78e375f"
SECOND = "4ed4f5fc210270c4aec9389a716b8834255eeb3c"
RELEASES = {
    "0.3.0": "2fc514cbdfdad2cd9252cbe2295f1c5d560e4d1c",
    "0.4.0": "63f811bc2f3e0f5ce33190563b09a6e93c2179dd",
    "0.5.0": "0190e797a87b0291990d5add98000ae70590ecbe",
    "0.6.0": "14bd1e38d6bb9dfe620c22a2d22adba4b1b4f413",
    "0.7.0": "5dfb47d5ed3f0a597992a9c8eb7e89dc82d5b432",
    "0.8.0": "d4fa8b4207e099604f750cba9c4186a413af1852",
    "0.9.0": "46d2d80bd6bd7468260ec860ec879883cb9654bc",
    "0.10.0": "ced5e27bf30db0ddd6bd68820dada08ee9f00904",
}
"""The commits of the releases since then. Their processes, and those of SECOND, must serve together with today's."""
NEWEST_FORMATS = {"0.3.0": 3, "0.4.0": 4, "0.5.0": 5, "0.6.0": 5, "0.7.0": 5, "0.8.0": 5, "0.9.0": 5, "0.10.0": 5}
"""Of the data directories that each release opens."""


def test_a_cluster_of_the_first_format_goes_on(tmp_path: Path) -> None:
    with tarfile.open(FIRST_FORMAT) as archive:
        archive.extractall(tmp_path, filter="data")
    with KeptCluster(3, split_keys=["m"], directory=tmp_path) as cluster, cluster.connect() as db:
        kept = {b"%s%03d" % (b"az"[at % 2 :][:1], at): b"value %d" % at for at in range(300) if at % 10}
        assert dict(db.scan(limit=None)) == {**kept, b"swapped": b"once", b"after": b"kill"}
        db.put(b"new", b"row", ttl=600)
        db.run_transaction(lambda txn: txn.put(b"new", b"transaction"))
    assert f"format {PLAIN_FORMAT}\n" in (tmp_path / "store-2" / VERSION_FILE).read_text()


def environment_of(commit: str, tmp_path: Path) -> dict[str, str]:
    """The environment in which a process runs that commit. Tests share its files, so that they are compiled once."""
    shared = ROOT / "build" / "releases" / commit[:8]
    shared.mkdir(parents=True, exist_ok=True)
    with (shared / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (shared / "src").exists():
            _unpack(commit, shared / "partial")
            (shared / "partial" / "src").rename(shared / "src")
    link = tmp_path / "former" / commit[:8]
    if not link.exists():
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(shared / "src")
    return {"PYTHONPATH": str(link)}


def _unpack(commit: str, target: Path) -> None:
    archive = subprocess.run(["git", "archive", commit, "src"], cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        pytest.skip(f"needs the project's history: {archive.stderr.decode().strip()}")
    with tarfile.open(fileobj=io.BytesIO(archive.stdout)) as source:
        source.extractall(target, filter="data")


def drop_memory_limits(directory: Path) -> None:
    """Releases before 0.3 refuse this setting, which a local cluster gives its stores."""
    for path in directory.glob("store-*.toml"):
        lines = path.read_text().splitlines(keepends=True)
        path.write_text("".join(line for line in lines if "memory-usage-limit" not in line))


SHORT_LOGS = {
    "raftstore": {
        "raft-log-gc-threshold": 5,
        "raft-log-gc-count-limit": 20,
        "raft-log-gc-tick-interval": "200ms",
        "pd-store-heartbeat-tick-interval": "500ms",
    }
}


@pytest.mark.parametrize("release", nightly_after(1, reversed(RELEASES)))
def test_a_database_is_upgraded_under_load_and_taken_back(tmp_path: Path, release: str) -> None:
    former = environment_of(RELEASES[release], tmp_path)
    former_format = NEWEST_FORMATS[release]
    has_tables, has_fragments = former_format >= 4, former_format >= 5
    cluster = Cluster(tmp_path, 3, config=SHORT_LOGS, pds=3)
    children = [*cluster.pds, *(store.child for store in cluster.stores)]
    for child in children:
        child.environment = former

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
            # A range tombstone would end the way back to 0.3, and to 0.4 while the stores believe that all run 0.5.
            if has_fragments or (has_tables and (number == 3) == bool(environment)):
                load.db.put_many({b"log/%d" % at: b"v" for at in range(300)})
                load.db.delete_range(prefix=b"log/")
                assert not load.db.count(prefix=b"log/")
            for value in (b"%d" % at for at in range(10)):
                load.db.put(b"price", value)
                assert from_replicas.get(b"price") == value
            load.await_progress()

    with (
        cluster,
        Load(cluster.pd_address, former, release, with_database=True, with_tables=has_tables) as load,
        flaredb.open(cluster.pd_address, timeout=HANG_S, replica_read=True) as from_replicas,
    ):
        load.await_progress()
        assert not upgraded(tmp_path), "the former version runs"
        change_pd({})
        change_stores({})
        assert upgraded(tmp_path) == len(children)
        assert max(formats(tmp_path)) == former_format
        cluster.wait_for(lambda: from_replicas.get(b"price") and has_follower_reads(from_replicas))
        change_stores(former)
        change_pd(former)
        assert not upgraded(tmp_path)


@pytest.mark.parametrize("release", nightly_after(1, ["0.4.0", "0.3.0"]))
def test_ranges_are_deleted_throughout_an_upgrade_and_then_end_the_way_back(tmp_path: Path, release: str) -> None:
    former = environment_of(RELEASES[release], tmp_path)
    cluster = Cluster(tmp_path, 3, config=SHORT_LOGS)
    for child in (cluster.pd, *(store.child for store in cluster.stores)):
        child.environment = former
    former_format = NEWEST_FORMATS[release]
    rows = {b"%b/%04d" % (name, at): b"v" for name in (b"log", b"mail") for at in range(1_000)}

    def restart(number: int, environment: dict[str, str], *, by_snapshot: bool = False) -> None:
        restart_store(cluster, number, environment, by_snapshot=by_snapshot)
        delete_rows()
        load.await_progress()

    def delete_rows() -> None:
        load.db.put_many(rows)
        load.db.delete_range(b"log/", b"n")
        assert not list(load.db.scan(b"log/", b"n"))

    with cluster, Load(cluster.pd_address, former, release) as load:
        delete_rows()
        cluster.kill_pd()
        cluster.pd.environment = {}
        cluster.restart_pd()
        restart(1, {}, by_snapshot=True)
        restart(2, {})
        assert max(formats(tmp_path)) <= former_format
        restart_store(cluster, 3, {}, by_snapshot=False)
        cluster.stop_store(3)
        cluster.wait_for(lambda: delete_rows() or formats(tmp_path)[:3] == [2, 5, 5])
        outrun(cluster, 3)
        assert formats(tmp_path)[3] <= former_format
        assert "start FlareDB 0.5 or newer" in refusal(cluster, 3, former), "PD refuses what the directory allows"
        restart(3, {}, by_snapshot=True)
        assert formats(tmp_path) == [2, 5, 5, 5]
        assert "has format 5" in refusal(cluster, 1, former)
        restart(1, {})


def test_processes_of_the_second_release_are_upgraded_one_by_one_under_load(tmp_path: Path) -> None:
    former = environment_of(SECOND, tmp_path)
    cluster = Cluster(tmp_path, 3, config=SHORT_LOGS)
    drop_memory_limits(tmp_path)
    children = [cluster.pd, *(store.child for store in cluster.stores)]
    for child in children:
        child.environment = former

    def restart(number: int, environment: dict[str, str], *, by_snapshot: bool = False) -> None:
        restart_store(cluster, number, environment, by_snapshot=by_snapshot)
        load.await_progress()

    def restart_pd(environment: dict[str, str]) -> None:
        cluster.kill_pd()
        cluster.pd.environment = environment
        cluster.restart_pd()
        load.await_progress()

    with cluster, Load(cluster.pd_address, former, "0.1.0") as load:
        db = load.db
        news = (lambda: db.put(b"brief", b"1", ttl=600), lambda: db.watch(prefix=b"hot").close())
        load.await_progress()
        assert not upgraded(tmp_path), "the former version runs"
        assert all(map(is_refused, news))
        restart_pd({})
        restart(1, {}, by_snapshot=True)
        restart(2, {})
        restart(3, former, by_snapshot=True)
        assert all(map(is_refused, news))
        restart(3, {})
        assert upgraded(tmp_path) == len(children)
        cluster.wait_for(lambda: not is_refused(news[1]))
        with db.transaction() as txn:
            cluster.wait_for(lambda: not is_refused(lambda: txn.put(b"brief", b"1", ttl=600)))
            txn.rollback()
        load.await_progress()

        # No ttl was written, so everything can go back, under clients that have seen the new version.
        for number in (1, 2, 3):
            restart(number, former)
        assert all(map(is_refused, news))
        restart_pd(former)
        restart_pd({})
        for number in (1, 2, 3):
            restart(number, {})
        cluster.wait_for(lambda: not is_refused(news[1]))
        assert formats(tmp_path) == [2, 2, 2, 2]

        cluster.stop_store(3)
        cluster.wait_for(lambda: not is_refused(news[0]))
        assert 0 < db.ttl(b"brief") <= 600
        with db.watch(prefix=b"hot") as watch:
            first, second = (int(watch.next(HANG_S).value) for _ in range(2))
            assert second == first + 1
        cluster.wait_for(lambda: formats(tmp_path) == [2, 3, 3, 2])
        outrun(cluster, 3)
        assert "start FlareDB 0.3 or newer" in refusal(cluster, 3, former), "PD refuses what the directory allows"
        restart(3, {}, by_snapshot=True)
        assert formats(tmp_path) == [2, 3, 3, 3]
        assert "has format 3" in refusal(cluster, 1, former)
        restart(1, {})
        assert formats(tmp_path) == [2, 3, 3, 3]


def has_follower_reads(db: flaredb.Database) -> bool:
    return db._client._core.txn.features.has(Feature.FOLLOWER_READS)


def restart_store(cluster: Cluster, number: int, environment: dict[str, str], *, by_snapshot: bool) -> None:
    installed = cluster.log(number).count(INSTALLED)
    cluster.stop_store(number)
    if by_snapshot:
        outrun(cluster, number)
    cluster.store(number).child.environment = environment
    cluster.restart(number)
    if by_snapshot:
        cluster.wait_for(lambda: cluster.log(number).count(INSTALLED) >= installed + 2)


def is_refused(call: Callable[[], object]) -> bool:
    try:
        call()
    except errors.NotSupportedError:
        return True
    return False


def outrun(cluster: Cluster, stopped: int) -> None:
    """Wait until the other stores have dropped the log entries that a stopped one needs next."""
    others = [store.ports.status_address for store in cluster.stores if store.number != stopped]
    paths = [(address, f"/region/{region.id}") for address in others for region in cluster.probe().regions()]

    def state(path: tuple[str, str]) -> Any:
        return asked_again(lambda: status_json(*path), HANG_S)

    last = {path: state(path)["raft_state"]["last_index"] for path in paths}
    cluster.wait_for(lambda: all(state(at)["apply_state"]["truncated_index"] > last[at] for at in paths))


def refusal(cluster: Cluster, number: int, environment: dict[str, str]) -> str:
    """What a store says that must not start."""
    cluster.stop_store(number)
    child = cluster.store(number).child
    child.environment = environment
    child.start()
    cluster.wait_for(lambda: not child.is_running())
    assert child.exit_code
    return child.log_tail()


def formats(directory: Path) -> list[int]:
    """Of PD and the stores."""
    return [check_format(file.parent) for file in sorted(directory.glob(f"*/{VERSION_FILE}"))]


def upgraded(directory: Path) -> int:
    return sum(__version__ in file.read_text() for file in directory.glob(f"*/{VERSION_FILE}"))


def test_the_doctor_asks_for_a_full_stop_beside_the_first_release(tmp_path: Path) -> None:
    cluster, first = Cluster(tmp_path, 3), environment_of(FIRST, tmp_path)
    drop_memory_limits(tmp_path)
    for store in cluster.stores:
        store.child.environment = first
    with cluster:
        cluster.kill(1)
        cluster.store(1).child.environment = {}
        cluster.restart(1)
        assert wait_until(lambda: "needs a full stop" in str(next(examine(None, None, cluster.pd_address))), HANG_S)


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
