"""A rolling upgrade waits for ``flaredb status``, whichever release the command and PD's leader have."""

import json
import os
import subprocess
import sys

import pytest

from flaredb.status.pd_http import NO_FACTS
from tests.cli.rig import run
from tests.integration.cluster import Cluster
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.mark.parametrize("is_pd_old", [True, False])
def test_status_notices_a_stopped_store_at_once(tmp_path, is_pd_old):
    cluster, old = Cluster(tmp_path), environment_of(LAST, tmp_path)
    if is_pd_old:
        cluster.pd.environment = old

    def status():
        ran = subprocess.run(
            [sys.executable, "-m", "flaredb", "status", "--pd", cluster.pd_address, "-o", "json"],
            env={**os.environ, **({} if is_pd_old else old)},
            capture_output=True,
            timeout=HANG_S,
            check=False,
        )
        assert ran.stdout, ran.stderr
        return ran.returncode, json.loads(ran.stdout)

    with cluster:
        cluster.wait_for(lambda: status()[0] == 0)
        stopped = cluster.store(3).store_id
        cluster.kill(3)
        code, found = status()
        assert (code, f"store {stopped} " in found["sentence"]) == (1, True), found["sentence"]
        assert [each["id"] for each in found["stores"] if not each["serves"]] == [stopped]
        assert ("its own verdict" in str(found["notes"])) == is_pd_old
        if is_pd_old:
            assert NO_FACTS in run("ctl", "why", "store", str(stopped), "--pd", cluster.pd_address).err
            assert "add --yes" in run("ctl", "store", "delete", str(stopped), "--pd", cluster.pd_address).err
