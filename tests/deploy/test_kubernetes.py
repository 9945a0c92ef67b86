"""kubernetes.yaml and rollout.sh, with Kubernetes's own API server and controllers.

There are no nodes, so the tests say which pods are ready, and what `flaredb status` answers in a pod.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from flaredb.local.ports import PortPicker
from flaredb.local.waiting import wait_until
from flaredb.security.certificates import create_ca, create_node
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
MANIFESTS = (ROOT / "deploy/kubernetes.yaml").read_text(encoding="utf-8")
OF_0_9 = re.sub(r"  updateStrategy: .*\n", "", MANIFESTS)
PODS = ["pd-2", "pd-1", "pd-0", "store-2", "store-1", "store-0"]
NUMBERS = itertools.count()

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(not all(map(shutil.which, PROGRAMS)), reason=f"needs {', '.join(PROGRAMS)}"),
]


@pytest.fixture(scope="module")
def kubectl(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """The command that talks to a new control plane."""
    directory, picker = tmp_path_factory.mktemp("kubernetes"), PortPicker()
    etcd, etcd_peer, port = f"http://127.0.0.1:{picker.pick()}", picker.pick(), picker.pick()
    create_ca(directory)
    create_node(directory, ["127.0.0.1"])
    (directory / "tokens").write_text("secret,admin,admin,system:masters", encoding="utf-8")
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": "ca.crt"}
    config = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": "secret"}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
        "current-context": "test",
    }
    (directory / "config").write_text(json.dumps(config), encoding="utf-8")
    command = [shutil.which("kubectl"), f"--kubeconfig={directory}/config", f"--cache-dir={directory}/cache"]

    with contextlib.ExitStack() as stack:

        def start(name: str, options: str) -> subprocess.Popen[bytes]:
            with open(directory / f"{name}.log", "wb") as log:
                process = subprocess.Popen([name, *options.split()], cwd=directory, stdout=log, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        start(
            "etcd",
            f"--listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls=http://127.0.0.1:{etcd_peer}",
        )
        server = start(
            "kube-apiserver",
            f"--etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port} --token-auth-file=tokens "
            "--tls-cert-file=node.crt --tls-private-key-file=node.key --service-account-issuer=https://test "
            "--service-account-signing-key-file=node.key --service-account-key-file=node.crt "
            "--advertise-address=127.0.0.1 --endpoint-reconciler-type=none --service-cluster-ip-range=10.0.0.0/24 "
            "--disable-admission-plugins=ServiceAccount",
        )
        ready = [*command, "get", "--raw", "/readyz"]
        assert wait_until(lambda: server.poll() or not subprocess.run(ready, capture_output=True).returncode, HANG_S)
        assert server.poll() is None, (directory / "kube-apiserver.log").read_text(encoding="utf-8")
        start(
            "kube-controller-manager",
            "--kubeconfig=config --controllers=statefulset,disruption --leader-elect=false --secure-port=0",
        )
        yield command


class Cluster:
    """The manifests in a namespace of their own."""

    def __init__(self, kubectl: list[str], directory: Path) -> None:
        self._kubectl, self._namespace = kubectl, f"flaredb-{next(NUMBERS)}"
        self._directory, self._log = directory, directory / "rollout.log"
        self.verdict = directory / "verdict"
        self.verdict.write_text("Healthy")
        (directory / "kubectl").write_text(
            f'#!/bin/sh\ntest "$3" = exec || exec {" ".join(kubectl)} "$@"\n'
            f"cat {self.verdict}; grep -q Healthy {self.verdict}\n"
        )
        (directory / "sleep").write_text(f"#!/bin/sh\nexec {shutil.which('sleep')} 0.5\n")
        for name in ("kubectl", "sleep"):
            (directory / name).chmod(0o755)

    def run(self, *words: str, given: str = "") -> str:
        command = [*self._kubectl, f"--namespace={self._namespace}", *words]
        ran = subprocess.run(command, input=given, capture_output=True, text=True, timeout=HANG_S)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def items(self, kind: str) -> dict[str, dict]:
        return {item["metadata"]["name"]: item for item in json.loads(self.run("get", kind, "--output=json"))["items"]}

    def images(self) -> dict[str, str]:
        return {name: pod["spec"]["containers"][0]["image"] for name, pod in self.items("pods").items()}

    def having(self, image: str) -> set[str]:
        return {name for name, its in self.images().items() if its == image}

    def apply(self, image: str, *options: str, manifests: str = MANIFESTS) -> None:
        """Returns once the controller has acted on the change."""
        text = re.sub(r"(name|namespace): flaredb", rf"\1: {self._namespace}", manifests)
        text = text.replace("image: flaredb", f"image: {image}")
        self.run("apply", "--validate=strict", "--filename=-", *options, given=text)

        def is_seen() -> bool:
            sets = self.items("statefulsets").values()
            return all(each["status"].get("observedGeneration") == each["metadata"]["generation"] for each in sets)

        assert wait_until(lambda: is_seen() and len(self.images()) == len(PODS), HANG_S)

    def set_ready(self, *names: str, is_ready: bool = True) -> None:
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.run("patch", "pod", *names, "--subresource=status", "--patch", json.dumps({"status": status}))

    @contextlib.contextmanager
    def rollout(self, *sets: str) -> Iterator[subprocess.Popen[bytes]]:
        variables = {**os.environ, "PATH": f"{self._directory}:{os.environ['PATH']}", "NAMESPACE": self._namespace}
        command = ["sh", ROOT / "deploy/rollout.sh", *sets]
        with open(self._log, "wb") as log, subprocess.Popen(command, env=variables, stdout=log, stderr=log) as process:
            try:
                yield process
            finally:
                process.kill()

    def says(self, line: str) -> None:
        """Wait until this is the rollout's last line."""
        assert wait_until(lambda: re.search(f"{line}\n\\Z", self._log.read_text()), HANG_S), self._log.read_text()

    def waits_for(self, name: str, image: str, others: set[str]) -> None:
        """The rollout has replaced this pod and the ``others``, and no more."""
        self.says(f"waiting for pods that are not ready: {name}")
        assert wait_until(lambda: name in self.having(image), HANG_S)
        assert self.having(image) == {name, *others}


@pytest.fixture
def cluster(kubectl: list[str], tmp_path: Path) -> Cluster:
    return Cluster(kubectl, tmp_path)


@pytest.mark.parametrize(
    ("manifests", "first", "second"),
    [
        pytest.param(MANIFESTS, "false", "false", id="new"),
        pytest.param(MANIFESTS, "true", "true", id="new, server-side", marks=pytest.mark.nightly),
        pytest.param(OF_0_9, "false", "false", id="from 0.9"),
        pytest.param(OF_0_9, "true", "false", id="from 0.9, server-side", marks=pytest.mark.nightly),
    ],
)
def test_all_pods_start_together_and_a_change_deletes_none(
    cluster: Cluster, manifests: str, first: str, second: str
) -> None:
    cluster.apply("old", f"--server-side={first}", manifests=manifests)
    assert cluster.having("old") == set(PODS), "none can become ready before a majority runs"
    cluster.set_ready(*PODS)
    cluster.set_ready("pd-0", "store-0", is_ready=False)
    cluster.apply("new", f"--server-side={second}")
    assert cluster.having("old") == set(PODS)


def test_a_rollout_stops_no_ready_pod_until_all_is_well(cluster: Cluster) -> None:
    cluster.apply("old")
    cluster.set_ready(*PODS)
    cluster.set_ready("store-0", is_ready=False)
    cluster.apply("new")
    cluster.verdict.write_text("Degraded")
    with cluster.rollout() as rollout:
        cluster.waits_for("store-0", "new", set())
        cluster.set_ready("store-0")
        cluster.says("waiting for a healthy cluster: Degraded")
        assert cluster.having("new") == {"store-0"}
        cluster.verdict.write_text("Healthy")
        for at, name in enumerate(PODS[:-1]):
            cluster.waits_for(name, "new", {"store-0", *PODS[:at]})
            cluster.set_ready(name)
        assert rollout.wait(HANG_S) == 0


def test_a_broken_image_reaches_one_pod_and_can_be_taken_back(cluster: Cluster) -> None:
    cluster.apply("old")
    cluster.set_ready(*PODS)
    cluster.apply("broken")
    with cluster.rollout("store", "pd"):
        cluster.waits_for("store-2", "broken", set())
    cluster.set_ready("store-2", is_ready=False)
    cluster.apply("old")
    with cluster.rollout() as rollout:
        cluster.waits_for("store-2", "old", set(PODS))
        cluster.set_ready("store-2")
        assert rollout.wait(HANG_S) == 0


def test_two_sick_pods_of_a_set_are_left_running(cluster: Cluster) -> None:
    """A pod whose probe fails may still vote."""
    cluster.apply("old")
    cluster.set_ready(*PODS)
    cluster.set_ready("store-0", "store-1", is_ready=False)
    cluster.apply("new")
    assert wait_until(lambda: cluster.items("pdb")["store"]["status"]["currentHealthy"] == 1, HANG_S)
    with cluster.rollout():
        cluster.says("waiting for the eviction of store-1: .*disruption budget.*")
    assert cluster.having("old") == set(PODS)
