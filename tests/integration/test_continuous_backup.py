"""PD runs the continuous backup, whoever leads, and says what would be lost."""

import json
import subprocess
import sys

import pytest

from flaredb._sync.database.database import Database
from flaredb.backup.manifest import backup_ids
from flaredb.backup.storage import open_storage
from flaredb.backup.windows import find_windows
from flaredb.local.waiting import wait_until
from flaredb.status.pd_http import Pd
from flaredb.testing import Cluster
from tests.backup.logs import all_changes
from tests.cli.rig import run
from tests.integration.test_backup import damage, flaredb
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def followers(place):
    listed = subprocess.run(["ps", "-eww", "-o", "args"], capture_output=True, text=True, check=True).stdout
    return listed.count(f"{sys.executable} -P -m flaredb.cli.backup.follow {place} ")


def test_it_goes_on_through_a_failover_and_takes_a_base_after_a_restore(tmp_path):
    place = str(tmp_path / "backups")
    storage = open_storage(place)
    with Cluster(1, pds=3, tls=True) as cluster, Database(cluster.connect(timeout=HANG_S)) as db:

        def saved():
            with db.snapshot() as snapshot:
                snapshot.get(b"any")
            assert wait_until(lambda: any(each.until >= snapshot.ts for each in find_windows(storage)), HANG_S)
            return find_windows(storage)[-1]

        db.put(b"old", b"0")
        assert "would lose everything: there is no backup" in flaredb(cluster, "status")
        flaredb(cluster, "ctl", "config", "set", "backup-window", "1h")
        flaredb(cluster, "ctl", "config", "set", "backup-place", place)
        saved()
        pd = Pd(cluster.address, tls=cluster._running().tls)
        assert wait_until(lambda: pd.get("/backups")["ended_at"], HANG_S), "or the next leader makes the base anew"
        db.put(b"a", b"1")
        cluster.kill_pd(cluster.pd_leader())
        db.put(b"b", b"2")
        assert [change[2] for change in all_changes(storage, saved())] == [b"a", b"b"]
        assert wait_until(lambda: followers(place) == 1, HANG_S)
        assert wait_until(lambda: (known := pd.backups()).saved_until_s > known.newest_at_s, HANG_S)
        backups = json.loads(flaredb(cluster, "status", "-o", "json", code=1))["backups"]
        assert backups["database_loss_s"] < backups["newest_s_ago"]
        assert "of the database." in backups["sentence"]
        (base,) = backup_ids(storage)

        flaredb(cluster, "backup", "restore", place, "--prefix", "old", "--replace")
        assert saved().since == find_windows(storage)[0].since, "the restore of a part is in the log"
        assert base in flaredb(cluster, "backup", "restore", place, "--replace", code=1)
        flaredb(cluster, "backup", "restore", place, base, "--replace")
        last = saved()
        assert find_windows(storage)[0].until < last.since
        flaredb(cluster, "backup", "verify", place)
        flaredb(cluster, "ctl", "config", "set", "backup-window", "0s")
        assert wait_until(lambda: not followers(place), HANG_S)
        damage(next(file for file in tmp_path.glob("backups/log/*/0*") if not file.name.endswith("-0")))
        assert "continuous backup is damaged" in flaredb(cluster, "backup", "verify", place, code=65)


def test_a_place_that_is_missing_or_fails_is_named(tmp_path):
    place = tmp_path / "backups"
    with Cluster(1) as cluster:
        assert "only once backup-place is set" in flaredb(cluster, "ctl", "config", "set", "backup-window", "1h")
        flaredb(cluster, "ctl", "config", "set", "backup-place", str(place))
        assert "warning" not in flaredb(cluster, "ctl", "config", "set", "backup-window", "2h")
        assert wait_until(lambda: find_windows(open_storage(str(place))), HANG_S)
        cluster.kill_pd()
        assert wait_until(lambda: not followers(place), HANG_S)
        place.rename(tmp_path / "unmounted")
        cluster.restart_pd()
        assert wait_until(lambda: f"{place} are gone" in run("status", "--pd", cluster.url).out, HANG_S)
        assert "are gone" in run("backup", "create", str(place), "--pd", cluster.url).err
        assert not place.exists()
        assert "makes no progress" in run("doctor", "--pd", cluster.url).out
        flaredb(cluster, "ctl", "config", "set", "backup-place", str(place))
        assert wait_until(lambda: find_windows(open_storage(str(place))), HANG_S)
