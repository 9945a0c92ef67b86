"""Writes the archives of test_data.py with the FlareDB on the path: ``python -m tests.releases.record``."""

import contextlib
import json
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

import flaredb
from flaredb.local.waiting import wait_until
from flaredb.recipes import Queue
from tests.patience import HANG_S
from tests.releases import database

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
    """Without logs, and without certificates, which have private keys and expire."""

    def kept(entry):
        name = Path(entry.name).name
        is_log = name.startswith("LOG") or (name.endswith(".log") and not name[0].isdigit())
        is_of_a_run = name in ("certs", "logs", "run") or name.endswith(".ready")
        return None if is_log or is_of_a_run else entry.replace(uname="", gname="", deep=False)

    target = Path(__file__).parent / "recorded" / f"{flaredb.__version__}{suffix}.tar.xz"
    with tarfile.open(target, "w:xz") as archive:
        archive.add(directory, ".", filter=kept)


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
            raw.run_transaction(lambda txn: txn.put_many(COMMITTED))
        with flaredb.open(address, timeout=HANG_S) as db:
            database.write(db)
        run("backup", "create", place / "backups" / "data", "--pd", address)
        run("ctl", "pd", "backup", place / "backups" / "pd.json", "--pd", address)
    pack(place / "demo", "")
    pack(place / "backups", "-backups")


def record_directory(shop):
    with flaredb.open(shop, timeout=HANG_S) as db:
        run(*KEEP_VERSIONS, "--db", shop)
        database.write(db)
    pack(shop, "-directory")
    with contextlib.ExitStack() as nodes:
        for line in nodes.enter_context(serving("grow", shop, *GROWN_HOSTS)).stdout:
            if line.startswith("url"):
                for name in ("node-2", "node-3"):
                    nodes.enter_context(serving("node", shop / name))
            elif line.startswith("Healthy"):
                break
    pack(shop, "-grown")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        record_cluster(Path(temporary))
        record_directory(Path(temporary, "shop"))
