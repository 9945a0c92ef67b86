"""Real processes of releases before the last are refused with the step to take, and serve again once upgraded."""

import subprocess
import sys

import pytest

import flaredb
from flaredb.errors import ClientError
from flaredb.local.supervisor import is_removed
from flaredb.model.releases import UPGRADE_ADVICE
from tests.cli.rig import run
from tests.integration.cluster import Cluster
from tests.integration.test_upgrade import cluster_of
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.releases.commits import environment_of

pytestmark = [pytest.mark.process, pytest.mark.thorough]

HEARTBEATS = {"raftstore": {"pd-store-heartbeat-tick-interval": "500ms"}}
ROWS = {b"A": b"1", b"z": b"2"}
CLIENT = """
import sys, flaredb
for connect in (flaredb.open, flaredb.connect):
    with connect(sys.argv[1], timeout=300) as db:
        for call in (lambda: db.put(b"k", b"v"), lambda: db.get(b"k"), lambda: list(db.scan(prefix=b"k"))):
            try:
                call()
            except flaredb.errors.ClientError as error:
                print(type(error).__name__, error)
"""


def restart(child, environment):
    child.kill()
    child.environment = environment
    child.start()


def ends_with_the_step(cluster, child):
    cluster.wait_for(lambda: not child.is_running())
    return child.exit_code and UPGRADE_ADVICE in child.log_tail()


def logs_the_step(cluster, child, after):
    def has_line():
        return any(after in line and UPGRADE_ADVICE in line for line in child.log_path.read_text().splitlines())

    cluster.wait_for(has_line)


def write_raw(cluster):
    for key, value in ROWS.items():
        cluster.client().put(key, value)


def check_whole(cluster):
    cluster.wait_for(lambda: run("status", "--pd", cluster.pd_address).code == 0)
    with flaredb.connect(cluster.pd_address, timeout=HANG_S) as raw:
        assert raw.get_many(ROWS) == [*ROWS.values()]


@pytest.mark.parametrize("release", nightly_after(1, ["0.10.0", "0.5.0", "0.2.0"]))
def test_servers_that_are_restarted_in_the_rolling_order_never_mix(tmp_path, release):
    with cluster_of(release, tmp_path, config=HEARTBEATS) as cluster:
        write_raw(cluster)
        first, second, third = (store.child for store in cluster.stores)
        with pytest.raises(ClientError, match=r"PD at .* is too old"), flaredb.open(cluster.pd_address) as db:
            db.get(b"A", timeout=HANG_S)
        status = run("status", "--pd", cluster.pd_address)
        assert (status.code != 0, UPGRADE_ADVICE in status.out) == (True, True), status
        restart(first, {})
        assert ends_with_the_step(cluster, first), "a new store does not join an old PD"

        restart(cluster.pd, {})
        logs_the_step(cluster, second, "heartbeat")
        cluster.wait_for(lambda: UPGRADE_ADVICE in run("status", "--pd", cluster.pd_address).out)
        cluster.restart(1)
        logs_the_step(cluster, first, "is not reachable")
        logs_the_step(cluster, second, "this process")

        for _ in range(2):
            restart(third, third.environment)
            assert ends_with_the_step(cluster, third), "an old store does not join a new PD"
        assert not is_removed(tmp_path / "store-3")
        for child in (second, third):
            restart(child, {})
        check_whole(cluster)


@pytest.mark.parametrize("release", nightly_after(1, ["0.10.0", "0.5.0"]))
def test_servers_that_a_full_stop_has_left_old_join_once_they_are_upgraded(tmp_path, release):
    """The old store begins to serve while PD is away, and takes its generation back when PD refuses it."""
    with cluster_of(release, tmp_path, config=HEARTBEATS, pds=3) as cluster:
        write_raw(cluster)
        *members, old_member = cluster.pds
        *stores, old_store = (store.child for store in cluster.stores)
        for child in (*cluster.pds, *stores, old_store):
            child.kill()
        for child in stores:
            restart(child, {})
        old_store.start()
        logs_the_step(cluster, old_store, "this process")
        for child in members:
            restart(child, {})
        old_member.start()
        logs_the_step(cluster, old_member, "this process")
        assert ends_with_the_step(cluster, old_store)
        for child in (old_store, old_member):
            restart(child, {})
        check_whole(cluster)


@pytest.mark.parametrize("release", nightly_after(2, ["0.9.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0"]))
def test_an_old_client_is_refused_before_it_writes(tmp_path, release):
    with Cluster(tmp_path, 1) as cluster, flaredb.open(cluster.pd_address, timeout=HANG_S) as db:
        command, former = [sys.executable, "-P", "-c", CLIENT, cluster.pd_address], environment_of(release, tmp_path)
        ran = subprocess.run(command, env=former, capture_output=True, text=True, check=True, timeout=HANG_S)
        errors = ran.stdout.splitlines()
        assert [line.startswith("RequestRefusedError") and UPGRADE_ADVICE in line for line in errors] == [True] * 6
        assert (db.get(b"k"), cluster.client().get(b"k")) == (None, None)
