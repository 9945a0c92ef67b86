"""``flaredb ctl check`` on a cluster."""

from contextlib import closing

import pytest

from flaredb.engine.rocks import open_rocks
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def test_it_finds_a_wrong_row_and_damaged_files() -> None:
    with Cluster(3) as cluster, cluster.connect() as db:
        home, check = cluster._running().directory, ("ctl", "check", "--pd", cluster.url)
        db.put(b"k", b"v")
        cluster.stop(2)
        assert run(*check).code == 1
        with closing(open_rocks(home / "store-2")) as engine:
            batch = engine.batch()
            batch.put("default", b"stray", b"wrong")  # not k, whose put the store may have yet to apply
            engine.write(batch)
        cluster.restart(2)
        ran = run(*check)
        assert (ran.code, "is being rebuilt" in ran.out) == (3, True), ran
        assert wait_until(lambda: "snapshot is installed" in cluster.log(2), HANG_S)
        ran = run(*check)  # with the files of a snapshot
        assert (ran.code, "all replicas are equal" in ran.out) == (0, True), ran
        files = [next(home.glob("pd*/MANIFEST-*")), max(home.glob("store-2/*.sst"))]
        for file in files:
            with file.open("r+b") as content:
                content.write(b"rot")
        ran = run(*check)
        assert (ran.code, [file.name in ran.out for file in files]) == (3, [True, True]), ran
