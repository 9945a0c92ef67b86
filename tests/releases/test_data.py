"""What a release stored opens whole. record.py writes the archives; never rewrite those of a release."""

import asyncio
import json
import math
import re
import shutil
import tarfile
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

import flaredb
from flaredb.cli.disk.directory import open_store
from flaredb.engine.base import CF_META
from flaredb.engine.rocks import open_rocks
from flaredb.errors import RequestRefusedError
from flaredb.local.certificates import CLIENT_NAME
from flaredb.local.growing import NODES
from flaredb.local.ports import HOST, PortPicker
from flaredb.local.supervisor import is_removed
from flaredb.local.waiting import wait_until
from flaredb.model.commands import DELETE
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.core import PdCore
from flaredb.pd_member.rows import ReplicatedRows, delete_operation
from flaredb.recipes import Queue
from flaredb.security import certificates
from flaredb.server.data_format import FORMAT, check_format
from flaredb.server.store.pd_members import members_in
from flaredb.status.pd_http import Pd
from flaredb.store.offline import read_replicas
from flaredb.testing import Cluster
from flaredb.txn.read_leases import is_lease
from tests.cli.rig import run as run_here
from tests.integration.busy_stores import KEYS
from tests.integration.test_demo import demo
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.releases import claims, database, lenient, machines, modelled, sampled, scheduled, versioned
from tests.releases.commits import RELEASES
from tests.releases.record import (
    BEFORE_ROWS,
    COMMITTED,
    RAW_ROWS,
    UNFINISHED_RESTORE,
    run,
    serving,
    sets_barrier,
)

pytestmark = pytest.mark.process

RECORDED = Path(__file__).parent / "recorded"


def since(first):
    return [*RELEASES][[*RELEASES].index(first) :]


WITH_DATABASE = since("0.3.0")
WITH_TABLES = since("0.4.0")
"""It also has range locks, range tombstones, policies and the continuous backup."""
WITH_VERSIONS = since("0.5.0")
"""It also has leases, fragments of tombstones, range deletes in the log, and owners of backups."""
WITH_CONTRACTS = since("0.6.0")
"""Its definitions of tables record what each upgrade changes."""
WITH_PLACEMENT = since("0.7.0")
"""Its PD stores loads, orders, ended operators and drains."""
WITH_MACHINES = since("0.8.0")
"""It has the files PD_MEMBERS and REMOVED, and host labels with an address."""
WITH_SAMPLES = since("0.9.0")
WITH_RECEIPTS = since("0.11.0")
NEWEST_IN_CI = nightly_after(1, reversed(WITH_DATABASE))


def unpack(name, directory):
    with tarfile.open(RECORDED / f"{name}.tar.xz") as archive:
        archive.extractall(directory, filter="data")
    return directory


def unpack_demo(release, directory):
    plan, picker = unpack(release, directory) / "cluster.json", PortPicker()
    plan.write_text(re.sub(r"\b\d{4,5}\b", lambda _recorded_port: str(picker.pick()), plan.read_text()))
    return directory


def count_range_records(store):
    """The range locks and range tombstones in the directory of a stopped store."""
    shown = json.loads(run_here("disk", "regions", str(store), "-o", "json").out)["regions"]
    return [sum(region[name] for region in shown) for name in ("range_locks", "range_tombstones")]


def check_database(release, db, *, has_history=True):
    database.check(db, has_history=has_history)
    assert database.cached(db) != int(db[b"db-answer"]), "earlier releases cached results that read back changed"
    if release in WITH_TABLES:
        modelled.check(db)
    if release in WITH_CONTRACTS:
        versioned.check_contract(db)
    if release in WITH_VERSIONS:
        versioned.check(db)


def check_cluster(release, address, *, has_history=True):
    with flaredb.connect(address, timeout=HANG_S) as db:
        assert {key: value for letter in (b"A", b"z") for key, value in db.scan(prefix=letter, limit=None)} == RAW_ROWS
        assert db.get(b"other", cf="write") == b"family"
        committed = {}
        if release != "0.1.0":
            assert db.get_many([b"lasting", b"expired", b"counter"]) == [b"1", None, b"7"]
            assert 0 < db.ttl(b"lasting") < 50 * 365 * 86_400
            assert Queue(db, b"jobs/").claim().data == b"job"
            committed = COMMITTED
        flaredb.Database(db).put(b"today", b"1", timeout=HANG_S)
        with flaredb.Database(db).snapshot() as snapshot:
            others = {key: value for key, value in snapshot.scan() if not key.startswith((b"db", b"\x02table"))}
        assert others == {**committed, b"today": b"1"}
    if release in WITH_DATABASE:
        with flaredb.open(address, timeout=HANG_S) as db:
            check_database(release, db, has_history=has_history)


def test_the_archives_are_those_of_all_releases():
    assert {file.name.removesuffix(".tar.xz").partition("-")[0] for file in RECORDED.glob("0*")} == {*RELEASES}
    assert len(RELEASES) >= 11


@pytest.mark.thorough
@pytest.mark.parametrize("release", RELEASES)
def test_the_demo_of_a_release_goes_on(tmp_path, release):
    with demo(tmp_path, "--data-dir", str(unpack_demo(release, tmp_path / "data"))) as (_, facts):
        check_cluster(release, facts["pd"])


@pytest.mark.parametrize(("suffix", "store"), [("", "store-?"), ("-directory", "store")])
@pytest.mark.parametrize("release", WITH_TABLES)
def test_the_stores_of_a_release_have_a_range_lock_and_a_tombstone(tmp_path, release, suffix, store):
    """A follower may have stopped with the lock only in its log."""
    directories = list(unpack(release + suffix, tmp_path).glob(store))
    assert min(map(check_format, directories)) >= (5 if release in WITH_VERSIONS else 4)
    assert max(map(count_range_records, directories)) == [1, 1]


@pytest.mark.parametrize("release", WITH_DATABASE)
def test_the_directory_of_a_release_goes_on(tmp_path, release):
    with flaredb.open(unpack(f"{release}-directory", tmp_path / "shop"), timeout=HANG_S) as db:
        check_database(release, db)


@pytest.mark.thorough
@pytest.mark.parametrize("release", WITH_VERSIONS)
def test_the_backups_of_a_release_refuse_a_copy_of_their_directory(tmp_path, release):
    shop, place = (unpack(f"{release}-{name}", tmp_path / name) for name in ("directory", "owned"))
    [owner] = place.glob("owners/*")
    with flaredb.open(shop, timeout=HANG_S):
        backup = ("backup", "create", str(place), "--db", str(shop))
        assert "another copy of this database" in run_here(*backup).err
        owner.unlink()
        assert run_here(*backup).code == 0


@pytest.mark.thorough
@pytest.mark.parametrize("release", NEWEST_IN_CI)
def test_the_grown_directory_of_a_release_goes_on(tmp_path, release):
    shop = unpack(f"{release}-grown", tmp_path / "shop")
    authority = shop / "certs"
    certificates.create_ca(authority)
    for number, name in enumerate(NODES, 1):
        certificates.create_node(shop / name / "certs", [HOST], name=f"node-{number}", ca_directory=authority)
        certificates.create_client(shop / name / "certs", CLIENT_NAME, ca_directory=authority)
    with serving("node", shop / NODES[2]), flaredb.open(shop, timeout=HANG_S) as db:
        with serving("node", shop / NODES[1]):
            check_database(release, db)
            if release in WITH_VERSIONS:  # the cluster still owns the backups of the directory that it grew from
                run("backup", "create", unpack(f"{release}-owned", tmp_path / "owned"), "--db", shop)
        with serving("node", shop):
            assert db.increment(b"db/today") == 2, "the first node makes the majority now"


@pytest.mark.parametrize("release", WITH_DATABASE)
def test_the_backup_of_a_release_is_restored(tmp_path, release):
    place = unpack(f"{release}-backups", tmp_path) / "data"
    with Cluster(1) as cluster:
        run("backup", "verify", place)
        run("backup", "restore", place, "--pd", cluster.address)
        check_cluster(release, cluster.address, has_history=False)


@pytest.mark.thorough
@pytest.mark.parametrize("release", NEWEST_IN_CI)
def test_the_pd_backup_of_a_release_serves_its_stores(tmp_path, release):
    data, file = unpack_demo(release, tmp_path / "demo"), unpack(f"{release}-backups", tmp_path) / "pd.json"
    shutil.rmtree(data / "pd")
    run("pd", "recover", "--data-dir", data / "pd", "--from-backup", file)
    with demo(tmp_path, "--data-dir", str(data)) as (_, facts):
        assert "10000d" in json.dumps(Pd(facts["pd"]).get("/config"))
        check_cluster(release, facts["pd"])


@pytest.mark.thorough
@pytest.mark.parametrize("release", WITH_TABLES)
def test_the_continuous_backup_of_a_release_is_restored_to_each_moment(tmp_path, release):
    place = unpack(f"{release}-continuous", tmp_path) / "data"
    moments = json.loads((tmp_path / "moments.json").read_text())
    assert max(file.read_bytes()[0] for file in place.glob("log/*/0*")) >= (2 if release in WITH_VERSIONS else 1)
    run("backup", "verify", place)
    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        restore = ("backup", "restore", place, "--pd", cluster.address, "--replace", "--as-of")
        run(*restore, moments["base"])
        assert dict(db.scan()) == {b"base/kept": b"1", b"base/changed": b"1"}
        run(*restore, moments["written"])
        assert dict(db.scan(prefix=b"base/")) == {b"base/kept": b"1", b"base/changed": b"2"}
        check_database(release, db, has_history=False)
        run(*restore, "latest")
        assert dict(db.scan()) == {b"base/kept": b"1", b"base/changed": b"3"}


@pytest.mark.thorough
@pytest.mark.parametrize("release", WITH_TABLES)
def test_the_rights_and_limits_of_a_release_hold(tmp_path, release):
    certs = unpack(f"{release}-policies", tmp_path) / "certs"
    assert all(check_format(tmp_path / name) >= 4 for name in ("pd", "store-1"))
    with Cluster(1, directory=tmp_path, tls=True) as cluster:
        pd = Pd(cluster.url)
        assert pd.get("/client-limits") == [{"client": "billing", "requests_per_s": 500, "bytes_per_s": 10 << 20}]
        assert {each["name"]: each["gc"] for each in pd.get("/rights")["grants"]} == {
            "billing": False,
            "collector": True,
        }
        assert pd.get("/config")["schedule"]["backup-window"] == "7d"
        certificates.create_client(certs, "billing")
        url = cluster.url.replace(f"client.{CLIENT_NAME}.", "client.billing.")
        with flaredb.open(url, timeout=HANG_S) as db:
            db.put(b"billing/1", db[b"shop/orders/1"])
            assert db[b"billing/1"] == b"a lamp"
            with pytest.raises(RequestRefusedError, match="may not read"):
                db.get(b"shop/cards/1")
            with pytest.raises(RequestRefusedError, match="may not write"):
                db.put(b"shop/orders/1", b"two lamps")


@pytest.mark.parametrize("release", WITH_VERSIONS)
def test_what_killed_programs_of_a_release_left_is_understood(tmp_path, release):
    with open_store(unpack(f"{release}-leftovers", tmp_path) / "store-1") as engine:
        [lock] = [
            lock for replica in read_replicas(engine) if replica.range_records for lock in replica.range_records.locks()
        ]
    assert is_lease(lock)
    with (
        Cluster(1, split_keys=[BEFORE_ROWS], directory=tmp_path) as cluster,
        flaredb.open(cluster.url, timeout=HANG_S) as db,
    ):
        assert Pd(cluster.url).backups().restores == (UNFINISHED_RESTORE,)
        assert not asyncio.run(sets_barrier(cluster.address, "ended", int(db[b"barrier"])))
        assert asyncio.run(sets_barrier(cluster.address, "other", int(db[b"barrier"])))
        (file := tmp_path / "prices.csv").write_text("id,cents\n2,5\n")
        run("table", "import", "prices", file, "--pd", cluster.url)  # needs the stored types of the fields
        prices = db.table("prices", modelled.Price, key="id", indexes={"cents": ("cents",)})
        prices.build_indexes()  # changes the leased definition
        assert [price.id for price in prices.index("cents").scan()] == [2, 1]


@pytest.mark.thorough
@pytest.mark.parametrize("release", WITH_PLACEMENT)
def test_the_orders_and_drains_of_a_release_are_kept(tmp_path, release):
    facts = json.loads((unpack(f"{release}-placement", tmp_path) / "facts.json").read_text())
    with Cluster(4, directory=tmp_path) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        pd = Pd(cluster.url)
        assert pd.get(f"/orders/{facts['ended']}")["status"] == "SUCCESS"
        assert "hot" in str(pd.get("/operators/records"))
        [machine] = [each for each in pd.get("/machines") if each["name"] == facts["drained"]]
        assert machine["state"] in ("draining", "drained")
        pd.post("/config", {"halt-scheduling": "false"})
        assert wait_until(lambda: pd.get(f"/orders/{facts['running']}")["status"] == "SUCCESS", HANG_S)
        assert dict(db.scan()) == {key: key for key in KEYS}


@pytest.mark.parametrize("release", WITH_PLACEMENT)
def test_the_rows_of_load_of_a_release_are_deleted_and_no_others(tmp_path, release):
    unpack(f"{release}-placement", tmp_path)
    written = []
    with closing(open_rocks(tmp_path / "pd")) as engine:
        rows = ReplicatedRows(engine, written.extend)
        loads = [delete_operation(key) for key, _ in rows.scan(CF_META, b"\x10\x09", b"\x10\x0c")]
        PdCore(PdConfig(), rows, Random(1))
    assert loads
    assert [operation for operation in written if operation[0] == DELETE] == loads


@pytest.mark.thorough
@pytest.mark.parametrize("release", WITH_SAMPLES)
def test_the_samples_of_a_release_give_the_sizes_of_its_regions(tmp_path, release):
    recorded = json.loads((unpack(f"{release}-samples", tmp_path) / "sizes.json").read_text())
    exact, *thinned = map(sampled.size_of, sampled.PARTS)
    wanted = [exact, *(pytest.approx(size_bytes, rel=0.25) for size_bytes in thinned)]
    assert recorded[:2] == wanted[:2], "0.9 sees no keys of one CRC"
    with Cluster(1, split_keys=sampled.SPLIT_KEYS, directory=tmp_path) as cluster, cluster.connect() as raw:
        assert sampled.sizes_in(cluster.address)[:2] == wanted[:2]
        assert wait_until(lambda: sampled.sizes_in(cluster.address) == wanted, HANG_S)
        assert dict(raw.scan(limit=None)) == {key: value for rows in sampled.PARTS for key, value in rows.items()}


@pytest.mark.thorough
@pytest.mark.parametrize("release", WITH_MACHINES)
def test_the_members_removals_and_host_labels_of_a_release_are_kept(tmp_path, release):
    clone = unpack(f"{release}-machines", tmp_path) / "machine-2"
    assert machines.SECOND_PD in members_in(clone, [machines.FIRST_PD])
    assert [is_removed(tmp_path / name) for name in ("pd-1", "pd-2")] == [True, False]
    marked_ns = (clone / "store-2" / "REMOVED").stat().st_mtime_ns

    def host_labels(count):
        stores = machines.wait_for_stores(machines.SECOND_PD, count)
        return {address: store["labels"][0]["value"] for address, store in stores.items()}

    def kernels():
        return sorted(each["status"].get("boot_id", "") for each in Pd(machines.SECOND_PD).get("/stores")["stores"])

    with machines.second_member(tmp_path):
        recorded = {"127.0.0.1:11930": "clone", "127.0.0.2:11930": "clone@127.0.0.2"}
        assert host_labels(2) == recorded
        with machines.machine(tmp_path, 1, 1), machines.machine(tmp_path, 2, 3):
            assert wait_until(lambda: kernels() == ["1", "2", "2"], HANG_S), "an added store finds PD"
            assert host_labels(3) == {**recorded, "127.0.0.2:11932": "clone@127.0.0.2"}
            with flaredb.open(machines.SECOND_PD, timeout=HANG_S) as db:
                assert dict(db.scan()) == COMMITTED
    assert (clone / "store-2" / "REMOVED").stat().st_mtime_ns == marked_ns, "the removed store was not started"


@pytest.mark.parametrize("release", WITH_RECEIPTS)
def test_the_claims_of_a_release_hold(tmp_path, release):
    assert claims.count_receipts(unpack(f"{release}-claims", tmp_path) / "store")
    with flaredb.open(tmp_path, timeout=HANG_S) as db:
        claims.check(db)


def test_keyed_jobs_of_format_1_hold(tmp_path):
    with flaredb.open(unpack("jobs-format-1", tmp_path), timeout=HANG_S) as db:
        scheduled.check(db)


def test_rows_that_a_release_took_with_a_warning_can_be_read_corrected_and_deleted(tmp_path):
    with flaredb.open(unpack("0.11.0-lenient", tmp_path), timeout=HANG_S) as db:
        for check in lenient.CHECKS:
            check(db)


def test_a_store_of_format_3_goes_on(tmp_path):
    """PD and one store, whose directory got the format by these values. They expire after 50 years or 1 ms."""
    unpack("format-3", tmp_path)
    with Cluster(1, directory=tmp_path) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        assert dict(db.scan()) == {b"lasting": b"1", b"long": b"long" * 100, b"plain": b"2"}
        assert all(0 < db.ttl(key) < 50 * 365 * 86_400 for key in (b"lasting", b"long"))
        assert db.ttl(b"plain") == math.inf
    assert [check_format(tmp_path / name) for name in ("pd", "store-1")] == [FORMAT] * 2


def test_a_store_of_format_4_goes_on(tmp_path):
    """PD and one store. Each of the prefixes had the keys 1 to 3. ``gone/`` has a tombstone with a later write, and
    ``shut/`` a lock that protects. The deletes of ``open/`` and ``told/`` are undecided there; the latter committed."""
    unpack("format-4", tmp_path)
    assert count_range_records(tmp_path / "store-1") == [3, 1]
    with (
        Cluster(1, split_keys=["c"], directory=tmp_path) as cluster,
        flaredb.open(cluster.url, timeout=HANG_S) as db,
    ):
        kept = {b"%b/%d" % (prefix, number): b"old" for prefix in (b"open", b"shut") for number in (1, 2, 3)}
        assert dict(db.scan()) == {b"a/gone": b"1", b"a/told": b"1", b"gone/2": b"new", **kept}
        db.put_many({b"shut/1": b"new", b"told/1": b"new"})
        assert db.get_many([b"shut/1", b"told/1", b"told/2"]) == [b"new", b"new", None]
    assert [check_format(tmp_path / name) for name in ("pd", "store-1")] == [FORMAT] * 2


def test_a_store_of_format_5_goes_on(tmp_path):
    """PD and one store. ``box/`` was filled with the keys 0 to 299 and emptied, twice. Then ``box/7`` was written."""
    unpack("format-5", tmp_path)
    assert (check_format(tmp_path / "store-1"), count_range_records(tmp_path / "store-1")) == (5, [0, 5])
    with Cluster(1, directory=tmp_path) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        db.put(b"box/8", b"newer")
        assert dict(db.scan(prefix=b"box/")) == {b"box/7": b"new", b"box/8": b"newer"}
