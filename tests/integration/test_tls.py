"""A real cluster with certificates: who gets into which port is what docs/reference/security.md says."""

import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest

import flaredb
from flaredb.local.cluster import LocalCluster
from flaredb.local.plan import private_plan
from flaredb.local.ports import HOST
from flaredb.local.processes import Processes
from flaredb.local.waiting import wait_until
from flaredb.model.address import Address
from flaredb.security.certificates import create_client
from flaredb.security.tls import NO_TLS, Tls, TlsFiles
from flaredb.status.not_pd import describe_strangers
from flaredb.status.pd_http import Pd, PdRefused
from flaredb.status.store_pages import ask_store
from flaredb.wire.peers.peer_stream import MAGIC, FrameKind, encode_frame
from tests.cli.rig import Ran, run
from tests.integration.cluster import PORTS
from tests.patience import HANG_S
from tests.server.tls_rig import foreign, long_ago
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.process

GREETINGS = {
    "client-urls": b"GET /pd/api/v1/version HTTP/1.1\r\nHost: x\r\n\r\n",
    "server.addr": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0",
    "server.status-addr": b"GET /status HTTP/1.1\r\nHost: x\r\n\r\n",
    "peer-urls": encode_frame(FrameKind.IDENTIFY, MAGIC),
    "server.peer-addr": encode_frame(FrameKind.IDENTIFY, MAGIC),
}
"""What each port answers, by its setting."""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    directory = tmp_path_factory.mktemp("cluster")
    with Processes(directory) as processes:
        running = LocalCluster(directory, private_plan(1, (), PORTS), processes, has_tls=True)
        running.start()
        running.wait_serving(HANG_S)
        yield running


@pytest.fixture(scope="module")
def certificates(cluster: LocalCluster) -> dict[str, Tls]:
    """What somebody may knock with, by the heading of the table."""
    assert cluster.certificates is not None
    directory = cluster.certificates.directory
    create_client(directory, "app")
    with long_ago():
        create_client(directory, "expired", days=1)

    def files(name: str, where: Path = directory) -> Tls:
        return Tls(TlsFiles(str(directory / "ca.crt"), str(where / f"{name}.crt"), str(where / f"{name}.key")))

    return {
        "without TLS": NO_TLS,
        "without a certificate": Tls(TlsFiles(str(directory / "ca.crt"))),
        "certificate of another CA": files("node", foreign()),
        "expired": files("client.expired"),
        "a client's": files("client.app"),
        "an operator's": files("client.operator"),
        "a node's": files("node"),
    }


def gets_in(address: str, greeting: bytes, tls: Tls) -> bool:
    """True if the port answers."""
    host, _, port = address.rpartition(":")
    context = tls.client_context()
    try:
        with (
            socket.create_connection((host, int(port)), HANG_S) as plain,
            context.wrap_socket(plain, server_hostname=host) if context else plain as connection,
        ):
            connection.sendall(greeting)
            return bool(connection.recv(1))
    except ssl.SSLError, ConnectionError:
        return False


def test_the_table_of_ports(cluster: LocalCluster, certificates: dict[str, Tls]) -> None:
    text = (ROOT / "docs/reference/security.md").read_text(encoding="utf-8")
    table = text[text.index("| port |") :].partition("\n\n")[0]
    head, _, *rows = ([cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines())
    assert head[2:] == list(certificates)
    (ports,) = cluster.plan.stores
    (member,) = Pd(cluster.url).get("/members")["members"]
    addresses = {
        "peer-urls": member["peer_urls"][0].removeprefix("https://"),
        "client-urls": cluster.plan.pd_address,
        "server.addr": ports.address,
        "server.peer-addr": f"{HOST}:{ports.peer}",
        "server.status-addr": ports.status_address,
    }
    assert {row[1].strip("`") for row in rows} == set(addresses)
    for _, setting, *cells in rows:
        name = setting.strip("`")
        found = [gets_in(addresses[name], GREETINGS[name], tls) for tls in certificates.values()]
        assert ["yes" if one else "no" for one in found] == cells, name


def test_only_operators_give_orders(cluster: LocalCluster, certificates: dict[str, Tls]) -> None:
    def url(who: str) -> str:
        files = certificates[who].files
        return f"{cluster.plan.pd_address}/?ca={files.ca}&cert={files.cert}&key={files.key}"

    assert Pd(url("a client's")).get("/stores")["count"] == 1
    with pytest.raises(PdRefused, match="use an operator's certificate"):
        Pd(url("a client's")).post("/config", {"schedule.leader-schedule-limit": 5})
    Pd(url("an operator's")).post("/config", {"schedule.leader-schedule-limit": 5})


def test_only_operators_back_up_and_restore(
    cluster: LocalCluster, certificates: dict[str, Tls], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def backup(who: str, *words: str) -> Ran:
        files = certificates[who].files
        options = "--pd", cluster.plan.pd_address, "--cacert", files.ca, "--cert", files.cert, "--key", files.key
        return run("backup", *words, str(tmp_path), *options)

    with flaredb.connect(cluster.url, timeout=HANG_S) as db:
        db.put(b"kept", b"1")
    assert backup("an operator's", "create").code == 0
    import_module("flaredb.backup.committing")  # it imports one of these constants
    monkeypatch.delattr("flaredb.backup.create.ATTEMPT_PAUSE_S")  # so that a second attempt fails
    monkeypatch.delattr("flaredb.backup.cluster_rows.RETRY_PAUSE_S")
    for words in (["create"], ["restore", "--replace"]):
        ran = backup("a client's", *words)
        assert (ran.code, "lacks the right" in ran.err, "no store leads" in ran.err) == (1, True, False), ran


def test_clients_need_certificates(cluster: LocalCluster) -> None:
    with flaredb.connect(cluster.url) as db:
        db.put(b"k", b"1")
        assert db.get(b"k") == b"1"
    with (
        pytest.raises(flaredb.ConnectionError, match="with TLS wants"),
        flaredb.connect(cluster.plan.pd_address, timeout=1) as plain,
    ):
        plain.get(b"k")
    logs = [child.log_path.read_text() for child in (cluster.pds[0].child, cluster.stores[0].child)]
    assert "it does not use TLS, which this port requires" in logs[0]
    assert not any("a background task failed" in text for text in logs)


def test_commands_name_the_certificate_that_is_wrong(cluster: LocalCluster, certificates: dict[str, Tls]) -> None:
    place = Address.parse(cluster.plan.pd_address)
    files = certificates["a client's"].files
    stranger = Tls(TlsFiles(str(foreign() / "ca.crt"), files.cert, files.key))
    for tls, words in (
        (NO_TLS, "uses TLS: give the certificates with --cacert"),
        (certificates["without a certificate"], "requires a client certificate"),
        (certificates["certificate of another CA"], "does not accept"),
        (stranger, "give the cluster's CA with --cacert"),
    ):
        assert words in describe_strangers([place], tls)
    assert describe_strangers([place], certificates["a client's"]) == ""


def test_a_failed_handshake_is_one_line(cluster: LocalCluster) -> None:
    options = ("--pd", cluster.url, "--cacert", str(foreign() / "ca.crt"), "--timeout", "1")
    ran = subprocess.run([sys.executable, "-m", "flaredb", "kv", "get", "k", *options], capture_output=True, text=True)
    assert (ran.returncode, ran.stderr.count("\n")) == (1, 1)
    assert "cannot be verified" in ran.stderr


def test_old_versions_are_removed(cluster: LocalCluster, certificates: dict[str, Tls]) -> None:
    files = certificates["a client's"].files
    with (
        flaredb.open(cluster.plan.pd_address, ca=files.ca, cert=files.cert, key=files.key) as db,
        db.transaction() as txn,
    ):
        txn.put(b"k", b"v")
    (log,) = cluster.directory.glob("pd*.log")
    assert wait_until(lambda: "old versions can be removed" in log.read_text(), HANG_S)


def test_the_console_asks_stores_with_pds_certificate(cluster: LocalCluster, certificates: dict[str, Tls]) -> None:
    page = ask_store(cluster.plan.pd_address, "/console/data/slow", certificates["a client's"])
    assert page.answered, page.why
    assert '"store_id"' in page.text
