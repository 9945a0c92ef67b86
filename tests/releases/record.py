"""Writes the archives of test_data.py with the FlareDB on the path: ``python -m tests.releases.record``."""

import asyncio
import contextlib
import json
import signal
import subprocess
import sys
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

import flaredb
from flaredb.backup.storage import open_storage
from flaredb.backup.windows import find_windows
from flaredb.local.waiting import wait_until
from flaredb.model.keys import encode_memcomparable
from flaredb.model.restores import Restore
from flaredb.recipes import Queue
from flaredb.rpc.pd import PdClient
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from flaredb.tuples import pack as pack_tuple
from tests.cli.rig import run as run_here
from tests.integration.busy_stores import busy_cluster, read_until_spread
from tests.patience import HANG_S
from tests.releases import claims, database, lenient, machines, modelled, sampled, scheduled, versioned

FLAREDB = [sys.executable, "-m", "flaredb"]
GROWN_HOSTS = ["127.0.0.1:11900", "127.0.0.1:11905", "127.0.0.1:11910"]
"""PD's members keep these in their data, so no other test may use the ports."""
KEEP_VERSIONS = ["ctl", "config", "set", "gc-life-time", "10000d"]
"""A stored revision lasts for so long."""
RAW_ROWS = {
    letter + b"%03d" % number: b"value %d" % number
    for letter, count in ((b"A", 100), (b"z", 50))
    for number in range(count)
}
COMMITTED = {b"A": b"new", b"z": b"long" * 100}
DIE_WITH_A_RANGE_LOCK = """
import os, sys, flaredb
with flaredb.open(sys.argv[1]) as db, db.transaction(pessimistic=True) as txn:
    list(txn.scan(prefix=b"db-locked/"))
    txn.put(b"db-locked/1", b"7")
    os._exit(0)
"""
DIE_WITH_A_LEASE = """
import dataclasses, os, sys, time, flaredb
from flaredb.client.core.txn.reads import read_leases
read_leases.USES_PER_S_MIN = 0
Price = dataclasses.make_dataclass("Price", [("id", int), ("cents", int)])
with flaredb.open(sys.argv[1]) as db:
    prices = db.table("prices", Price, key="id")
    for cents in range(100, 200):
        with db.transaction() as txn:
            prices.within(txn).put(Price(1, cents))
        if txn._operations.txn.attempt.leased:
            os._exit(0)
        time.sleep(0.2)
sys.exit("no lease was taken")
"""
BEFORE_ROWS = "hex:" + encode_memcomparable(pack_tuple(("table", "prices", "row"))).hex()
"""Only a table that spans regions is leased."""
LAGGING = ("pending_peers", "down_peers")
UNFINISHED_RESTORE = Restore("61", "62", False, "a backup", "0badcafe")


def run(*words):
    subprocess.run([*FLAREDB, *words], check=True, timeout=HANG_S)


@contextlib.contextmanager
def serving(*words):
    with subprocess.Popen([*FLAREDB, *words], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGTERM)
            process.communicate(timeout=HANG_S)


def pack(directory, suffix):
    """Without logs, ballast and what each start writes anew, and without certificates, which have keys and expire."""

    def kept(entry):
        name = Path(entry.name).name
        is_log = name.startswith("LOG") or (name.endswith(".log") and not name[0].isdigit())
        is_of_a_run = name in ("certs", "logs", "run", "BALLAST") or name.endswith(".ready")
        has_paths = name.endswith(".toml") and str(directory) in (directory / entry.name).read_text()
        return None if is_log or is_of_a_run or has_paths else entry.replace(uname="", gname="", deep=False)

    target = Path(__file__).parent / "recorded" / f"{flaredb.__version__}{suffix}.tar.xz"
    with tarfile.open(target, "w:xz") as archive:
        archive.add(directory, ".", filter=kept)


def leave_range_lock(where):
    subprocess.run([sys.executable, "-c", DIE_WITH_A_RANGE_LOCK, where], check=True, timeout=HANG_S)


def write_database(db):
    for part in (database, modelled, versioned):
        part.write(db)


async def sets_barrier(address, name, ts):
    pd = PdClient([address])
    try:
        return await pd.update_service_safe_point(name, database.LASTING_S, ts) <= ts
    finally:
        await pd.close()


def record_cluster(place):
    ready = place / "ready.json"
    with serving("demo", "--data-dir", place / "demo", "--ready-file", ready):
        assert wait_until(ready.exists, HANG_S)
        address = json.loads(ready.read_text())["pd"]
        run(*KEEP_VERSIONS, "--pd", address)
        with flaredb.connect(address, timeout=HANG_S) as raw:
            raw.put_many(RAW_ROWS)
            raw.put(b"other", b"family", cf="write")
            raw.put(b"lasting", b"1", ttl=database.LASTING_S)
            raw.put(b"expired", b"1", ttl=1)
            raw.increment(b"counter", 7)
            Queue(raw, b"jobs/").put(b"job")
        with flaredb.open(address, timeout=HANG_S) as db:
            db.put_many(COMMITTED)
            write_database(db)
        run("backup", "create", place / "backups" / "data", "--pd", address)
        run("ctl", "pd", "backup", place / "backups" / "pd.json", "--pd", address)
        leave_range_lock(address)
    pack(place / "demo", "")
    pack(place / "backups", "-backups")


def record_directory(shop):
    with flaredb.open(shop, timeout=HANG_S) as db:
        run(*KEEP_VERSIONS, "--db", shop)
        write_database(db)
        run("backup", "create", shop.with_name("owned"), "--prefix", "db/", "--db", shop)
        leave_range_lock(shop)
    pack(shop.with_name("owned"), "-owned")
    pack(shop, "-directory")
    with contextlib.ExitStack() as nodes:
        for line in nodes.enter_context(serving("grow", shop, *GROWN_HOSTS)).stdout:
            if line.startswith("url"):
                for name in ("node-2", "node-3"):
                    nodes.enter_context(serving("node", shop / name))
            elif line.startswith("Healthy"):
                break
    pack(shop, "-grown")


def record_policies(directory):
    with Cluster(1, directory=directory, tls=True) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        db.put_many({b"shop/orders/1": b"a lamp", b"shop/cards/1": b"hidden"})
        for words in (
            "rights grant billing --prefix billing/ --write",
            "rights grant billing --prefix shop/orders/",
            "rights grant collector --gc",
            "rights enable",
            "client limit billing --requests 500 --bytes 10MiB",
            "config set backup-window 7d",  # without backup-place, where the tests would write
        ):
            run("ctl", *words.split(), "--pd", cluster.url)
    pack(directory, "-policies")


def record_leftovers(directory):
    """What killed programs leave: a barrier that an operator has ended, an unfinished restore, and a lease."""
    with Cluster(1, split_keys=[BEFORE_ROWS], directory=directory) as cluster:
        run(*KEEP_VERSIONS, "--pd", cluster.url)
        with flaredb.open(cluster.url, timeout=HANG_S) as db:
            with db.snapshot() as now:
                now.get(b"any")
            db.put(b"barrier", b"%d" % now.ts)
        assert asyncio.run(sets_barrier(cluster.address, "ended", now.ts))
        Pd(cluster.url).delete("/holds/ended")
        Pd(cluster.url).post("/backups/restores", {"restore": UNFINISHED_RESTORE, "is_over": False})
        subprocess.run([sys.executable, "-c", DIE_WITH_A_LEASE, cluster.url], check=True, timeout=HANG_S)
    pack(directory, "-leftovers")


def record_continuous_backup(directory):
    """Only the keys ``base/`` are in the base backup. The log has all others, and then their deletion."""
    place = str(directory / "data")
    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:

        def saved_timestamp():
            with db.snapshot() as now:
                now.get(b"any")
            assert wait_until(lambda: any(each.until >= now.ts for each in find_windows(open_storage(place))), HANG_S)
            return now.ts

        db.put_many({b"base/kept": b"1", b"base/changed": b"1"})
        run("ctl", "config", "set", "backup-window", "1h", "--pd", cluster.url)
        run("ctl", "config", "set", "backup-place", place, "--pd", cluster.url)
        saved_timestamp()  # the window may begin after this one
        moments = {"base": str(saved_timestamp())}
        write_database(db)
        db.put(b"base/changed", b"2")
        saved_timestamp()
        moments["written"] = datetime.now(UTC).isoformat()
        saved_timestamp()
        modelled.issues_in(db).drop()
        versioned.parcels_in(db, 3).drop()
        versioned.parcels_in(db, 2, "db-returns").drop()
        db.delete_range(b"c", b"\xff")
        db.put(b"base/changed", b"3")
        saved_timestamp()
    (directory / "moments.json").write_text(json.dumps(moments))
    pack(directory, "-continuous")


def record_placement(directory):
    """PD's rows after a split by load, of an ended order, and of an order and a drain under way."""
    with busy_cluster(directory, 4) as cluster:
        pd = Pd(cluster.plan.pd_address)
        region_id = asyncio.run(read_until_spread(cluster.plan.pd_address))[0]["id"]
        pd.post("/config", {"halt-scheduling": "true"})
        assert wait_until(lambda: not pd.get("/operators"), HANG_S)
        ids = {each["store"]["address"]: each["store"]["id"] for each in pd.get("/stores")["stores"]}
        stores = {ids[store.ports.address]: store for store in cluster.stores}
        for store_id in stores:
            pd.post(f"/store/{store_id}/label", {"host": f"machine-{store_id}"})
        region = pd.get(f"/region/id/{region_id}")
        used, source = {peer["store_id"] for peer in region["peers"]}, region["leader"]["store_id"]
        [target] = stores.keys() - used

        def order(name, **more):
            return pd.post("/operators?object=true", {"name": name, "region_id": region_id, **more})["id"]

        ended = order("transfer-leader", to_store_id=min(used - {source}))
        assert wait_until(lambda: pd.get(f"/orders/{ended}")["status"] == "SUCCESS", HANG_S)
        assert wait_until(lambda: not any(map(pd.get(f"/region/id/{region_id}").get, LAGGING)), HANG_S)
        stores[target].child.kill()
        running = order("transfer-peer", from_store_id=source, to_store_id=target)
        pd.post("/machines/drain", {"name": f"machine-{source}"})
    facts = {"region": region_id, "ended": ended, "running": running, "drained": f"machine-{source}"}
    (directory / "cluster" / "facts.json").write_text(json.dumps(facts))
    pack(directory / "cluster", "-placement")


def record_machines(directory):
    """The files PD_MEMBERS and REMOVED, and the host label of a cloned machine."""

    def order(*words):
        assert wait_until(lambda: run_here("ctl", *words, "--pd", machines.SECOND_PD).code == 0, HANG_S), words

    with (
        machines.first_member(directory) as first,
        machines.second_member(directory),
        machines.machine(directory, 1, 1),
        flaredb.open(machines.SECOND_PD, timeout=HANG_S) as db,
    ):
        db.put_many(COMMITTED)
        with machines.machine(directory, 2, 2):
            removed = machines.wait_for_stores(machines.SECOND_PD, 3)["127.0.0.2:11931"]
            order("store", "delete", str(removed["id"]), "--wait", "--yes")
        assert wait_until(lambda: len(list(directory.glob("machine-?/store-1/PD_MEMBERS"))) == 2, HANG_S)
        order("member", "delete", "name", "pd-1", "--yes")
        first.wait(HANG_S)
        with machines.first_member(directory), machines.machine(directory, 2, 2):
            assert wait_until(lambda: len(list(directory.rglob("REMOVED"))) == 2, HANG_S)
    pack(directory, "-machines")


def record_samples(directory):
    """Byte samples, and the sizes that the release takes from them."""
    with Cluster(1, split_keys=sampled.SPLIT_KEYS, directory=directory) as cluster, cluster.connect() as raw:
        for rows in sampled.PARTS:
            raw.put_many(rows, timeout=HANG_S)
        sizes = sampled.sizes_in(cluster.address)
    (directory / "sizes.json").write_text(json.dumps(sizes))
    pack(directory, "-samples")


def record_claims(directory):
    with flaredb.open(directory, timeout=HANG_S) as db:
        run(*KEEP_VERSIONS, "--db", directory)
        claims.write(db)
    assert claims.count_receipts(directory / "store")
    pack(directory, "-claims")


def record_scheduled_jobs(directory):
    with flaredb.open(directory, timeout=HANG_S) as db:
        scheduled.write(db)
    pack(directory, "-scheduled")


def record_lenient_tables(directory):
    """Only for 0.11, the last release that writes such rows."""
    with flaredb.open(directory, timeout=HANG_S) as db:
        lenient.write(db)
    pack(directory, "-lenient")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, contextlib.chdir("/"):  # PD stores the working directory
        record_cluster(Path(temporary))
        record_directory(Path(temporary, "shop"))
        record_policies(Path(temporary, "policies"))
        record_leftovers(Path(temporary, "leftovers"))
        record_continuous_backup(Path(temporary, "continuous"))
        record_placement(Path(temporary, "placement"))
        record_machines(Path(temporary, "machines"))
        record_samples(Path(temporary, "samples"))
        record_claims(Path(temporary, "claims"))
        record_scheduled_jobs(Path(temporary, "scheduled"))
