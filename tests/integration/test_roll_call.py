"""The health verdict on real processes: wrong addresses, certificates and cuts, which only the servers can see."""

import shutil
import socket
import tomllib
from pathlib import Path

import pytest

from flaredb.local.cluster import dump_toml
from flaredb.local.waiting import wait_until
from flaredb.security.certificates import create_node
from flaredb.status.pd_http import Pd
from flaredb.status.store_pages import ask_store
from flaredb.testing import Cluster
from tests.cli.rig import run
from tests.patience import HANG_S
from tests.server.tls_rig import long_ago

pytestmark = [pytest.mark.process, pytest.mark.thorough]


def await_status(cluster, code, said=""):
    def says_so():
        ran = run("status", "--db", cluster.url, "-o", "json")
        return ran.code == code and said in ran.out

    assert wait_until(says_so, HANG_S)


def test_a_certificate_that_expires_is_found_although_the_old_connections_work(tmp_path):
    with Cluster(stores=3, tls=True) as cluster:
        file = cluster._running().directory / "store-1.toml"
        tables = tomllib.loads(file.read_text())
        security, own = tables["security"], tmp_path / "certs"
        shutil.copytree(Path(security["ca-path"]).parent, own)
        security |= {"cert-path": str(own / "node.crt"), "key-path": str(own / "node.key")}
        cluster.stop(1)
        file.write_text(dump_toml(tables))
        cluster.restart(1)
        await_status(cluster, 0, '"notes": []')
        with long_ago():
            create_node(own, ["127.0.0.1"], days=1, overwrite=True)
        await_status(cluster, 1, "certificate has expired")
        create_node(own, ["127.0.0.1"], overwrite=True)
        await_status(cluster, 0)


def test_a_cut_between_two_stores_is_found_and_forgotten():
    with Cluster(stores=3, partitions=True) as cluster:
        await_status(cluster, 0)
        cluster.partition(1, 2)
        await_status(cluster, 1, f"store {cluster.store_id(1)} hears nothing from store {cluster.store_id(2)}")
        cluster.heal()
        await_status(cluster, 0)


@pytest.mark.parametrize("setting", ["advertise-addr", "advertise-peer-addr"])
def test_a_rolling_restart_with_a_wrong_address_stops_at_the_first_store(setting):
    with (
        socket.socket() as closed,
        Cluster(stores=3) as cluster,
        cluster.connect(timeout=HANG_S, idempotent=True) as db,
    ):
        closed.bind(("127.0.0.1", 0))
        pd, file = Pd(cluster.address), cluster._running().directory / "store-1.toml"
        assert wait_until(lambda: run("status", "--pd", cluster.address).code == 0, HANG_S)
        run("ctl", "scheduler", "pause", "balance-leader-scheduler", "3600", "--pd", cluster.address)
        cluster.stop(1)
        tables = tomllib.loads(file.read_text())
        tables["server"][setting] = f"127.0.0.1:{closed.getsockname()[1]}"
        file.write_text(dump_toml(tables))
        cluster.restart(1)

        def names_the_setting():
            ran = run("status", "--pd", cluster.address, "-o", "json")
            assert ran.code, ran.out
            return setting in ran.out

        assert wait_until(names_the_setting, HANG_S)
        assert wait_until(
            lambda: "flaredb_cluster_health 1" in ask_store(pd.addresses[0], "/metrics?health").text, HANG_S
        )
        db.put(b"key", b"value")
