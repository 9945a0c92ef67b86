"""Time through changes of PD's leader, and while timestamps are ahead of the clock, with real processes."""

import json
import os
import subprocess
import sys
import time
import urllib.request
from datetime import UTC, datetime, timedelta

import pytest

import flaredb
from flaredb.testing import Cluster
from flaredb.txn.times import physical_ms
from tests.integration.test_backup import flaredb as command
from tests.patience import HANG_S

pytestmark = pytest.mark.process

HOUR_S = 3_600


def post(address, path, body):
    request = urllib.request.Request(f"http://{address}/pd/api/v1{path}", json.dumps(body).encode())
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=HANG_S).close()


@pytest.mark.thorough
def test_timestamps_stay_with_the_clock_when_the_leader_of_pd_changes():
    with Cluster(1, pds=3) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        for value in (b"1", b"2"):
            db.put(b"k", b"")
            post(cluster.address.split(",")[cluster.pd_leader() - 1], "/leader/resign", {})
            for _ in range(20):
                with db.transaction() as txn:
                    txn.put(b"k", value)
                now = datetime.now(UTC)
                assert physical_ms(txn.commit_ts) <= now.timestamp() * 1_000
                with db.snapshot(at=now) as then:
                    assert then.ts >= txn.commit_ts


def test_times_keep_their_meaning_while_timestamps_are_ahead(tmp_path):
    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        post(cluster.address, "/backups/restore", {"timestamp": int(time.time() + 20 * HOUR_S) * 1_000 << 18})
        db.put(b"k", b"old")
        before = datetime.now(UTC)
        cluster.restart_pd()
        with db.watch(prefix=b"k") as watch:
            db.put(b"k", b"new", ttl=HOUR_S)
            assert watch.next(HANG_S).expires_at == pytest.approx(time.time() + HOUR_S, abs=HOUR_S / 2)
        with db.snapshot(at=before) as then, db.snapshot(at=datetime.now(UTC)) as now:
            assert (then.get(b"k"), now.get(b"k")) == (b"old", b"new")
            ((_, _, expires_at),) = now.scan_with_expiry()
            assert expires_at == pytest.approx(time.time() + HOUR_S, abs=HOUR_S / 2)
        with pytest.raises(ValueError, match="do not tell earlier times"):
            db.snapshot(at=before - timedelta(hours=1)).get(b"k")
        assert "Timestamps are 20 h ahead" in " ".join(command(cluster, "status").split())
        command(cluster, "backup", "create", str(tmp_path))
        command(cluster, "backup", "restore", str(tmp_path), "--as-of", before.isoformat(), "--replace")
        assert db.get(b"k") == b"old"


@pytest.mark.thorough
def test_time_passes_between_short_programs_after_a_clock_was_ahead(tmp_path):
    (tmp_path / "sitecustomize.py").write_text(
        "import os, time\n"
        "true_ns, by_ns = time.time_ns, int(os.environ['AHEAD_S']) * 10**9\n"
        "time.time_ns, time.time = lambda: true_ns() + by_ns, lambda: (true_ns() + by_ns) / 1e9\n"
    )

    def program(ahead_s, call):
        code = f"import flaredb, sys\nwith flaredb.open(sys.argv[1], timeout={HANG_S}) as db: print({call})"
        env = {**os.environ, "PYTHONPATH": str(tmp_path), "AHEAD_S": str(ahead_s), "FLAREDB_PYTHON": sys.executable}
        arguments = [sys.executable, "-c", code, str(tmp_path / "db")]
        return subprocess.run(arguments, env=env, capture_output=True, text=True, timeout=HANG_S, check=True).stdout

    program(24 * HOUR_S, "db.put(b'k', b'')")
    program(0, "db.put(b'short', b'v', ttl=5 * 3600), db.put(b'long', b'v', ttl=7 * 3600)")
    assert program(6 * HOUR_S, "db.get(b'short'), round(db.ttl(b'long') / 3600)") == "None 1\n"
