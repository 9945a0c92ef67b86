"""Two of three stores are lost for good: the cluster comes back from the third (docs/recovery.md)."""

import json
import shutil
import subprocess
import sys
from typing import Any

import pytest

from flaredb.cli.disk.directory import open_store
from flaredb.local.waiting import wait_until
from flaredb.store.replacement.removal_guard import KEPT
from flaredb.testing import Cluster
from flaredb.testing.cluster import ClusterError
from tests.integration.moves import await_replicas
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def flaredb(cluster: Cluster, *arguments: str, code: int = 0) -> str:
    """Run a command on the cluster and return what it prints."""
    command = [sys.executable, "-m", "flaredb", *arguments, "--pd", cluster.address]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert ran.returncode == code, ran
    return ran.stdout


def test_the_last_store_goes_on_alone_with_all_rows() -> None:
    with Cluster(3, split_keys=["m"]) as cluster, cluster.connect() as db:
        rows = {b"%c%04d" % (letter, at): b"v%d" % at for letter in b"az" for at in range(500)}
        db.put_many(rows)
        await_replicas(cluster.address)
        gone = [cluster.store_id(number) for number in (1, 2)]
        for number in (1, 2):
            cluster.kill(number)
        arguments = ("ctl", "unsafe", "remove-failed-stores", *map(str, gone))
        plan: dict[str, Any] = json.loads(flaredb(cluster, *arguments, "--dry-run", "-o", "json"))
        assert (plan["healthy_regions"], len(plan["forced"]), plan["holes"]) == (0, 2, [])
        flaredb(cluster, *arguments, "--yes")
        assert db.get_many(list(rows)) == list(rows.values())
        db.put(b"after", b"1")
        # A store that was given up stays out, even with its data.
        with pytest.raises(ClusterError, match="was removed from the cluster"):
            cluster.restart(1)
        for number in (1, 2):
            shutil.rmtree(cluster._running().directory / f"store-{number}")
            cluster.restart(number)
        assert wait_until(lambda: "Healthy" in status(cluster), 60)
        assert db.get(b"after") == b"1"


def test_stores_that_were_given_up_while_frozen_keep_their_rows() -> None:
    with Cluster(3) as cluster, cluster.connect() as db:
        db.put(b"key", b"value")
        holder = cluster.leader(b"key", data="raw")
        frozen = (holder, holder % 3 + 1)
        gone = [str(cluster.store_id(number)) for number in frozen]
        for number in frozen:
            cluster.pause(number)
        flaredb(cluster, "ctl", "unsafe", "remove-failed-stores", *gone, "--yes")
        cluster.resume(holder)
        assert wait_until(lambda: any(words in cluster.log(holder) for words in (KEPT, "PD say that it was")), HANG_S)
        cluster.kill(holder)
        with open_store(cluster._running().directory / f"store-{holder}") as engine:
            assert engine.get("default", b"key") == b"value"


def status(cluster: Cluster) -> str:
    return subprocess.run(
        [sys.executable, "-m", "flaredb", "status", "--pd", cluster.address],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    ).stdout
