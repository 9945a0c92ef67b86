"""kubernetes.yaml, with the real API server and controller. Without nodes, the tests say which pods are ready."""

from __future__ import annotations

import contextlib
import itertools
import json
import re
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from flaredb.local.ports import PortPicker
from flaredb.local.waiting import wait_until
from flaredb.security.certificates import create_ca, create_node
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
MANIFESTS = (ROOT / "deploy/kubernetes.yaml").read_text(encoding="utf-8")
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
            "--kubeconfig=config --controllers=statefulset --leader-elect=false --secure-port=0",
        )
        yield command


class Cluster:
    """The manifests in a namespace of their own."""

    def __init__(self, kubectl: list[str]) -> None:
        self.namespace = f"flaredb-{next(NUMBERS)}"
        self._kubectl = [*kubectl, f"--namespace={self.namespace}"]

    def may_delete(self, pod: str) -> bool:
        """Also true if the controller has been quicker, and the pod is gone."""
        command = [*self._kubectl, "delete", "pod", pod, "--dry-run=server", "--ignore-not-found"]
        return not subprocess.run(command, capture_output=True, timeout=HANG_S).returncode

    def run(self, *words: str, given: str = "") -> str:
        ran = subprocess.run([*self._kubectl, *words], input=given, capture_output=True, text=True, timeout=HANG_S)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def items(self, kind: str) -> dict[str, dict]:
        return {item["metadata"]["name"]: item for item in json.loads(self.run("get", kind, "--output=json"))["items"]}

    def images(self) -> dict[str, str]:
        return {name: pod["spec"]["containers"][0]["image"] for name, pod in self.items("pods").items()}

    def having(self, image: str) -> set[str]:
        return {name for name, its in self.images().items() if its == image}

    def apply(self, image: str) -> None:
        """Returns once the controller has acted on the change."""
        text = re.sub(r"([nN]ame|namespace): flaredb", rf"\1: {self.namespace}", MANIFESTS)
        text = text.replace("image: flaredb", f"image: {image}")
        self.run("apply", "--validate=strict", "--filename=-", given=text)

        def is_seen() -> bool:
            sets = self.items("statefulsets").values()
            return all(each["status"].get("observedGeneration") == each["metadata"]["generation"] for each in sets)

        assert wait_until(lambda: is_seen() and len(self.images()) == len(PODS), HANG_S)

    def set_ready(self, *names: str, is_ready: bool = True) -> None:
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        self.run("patch", "pod", *names, "--subresource=status", "--patch", json.dumps({"status": status}))

    def await_ready(self, **counts: int) -> None:
        """Wait until the sets' states count so many ready pods."""

        def counted() -> dict[str, int]:
            return {name: each["status"].get("readyReplicas", 0) for name, each in self.items("statefulsets").items()}

        assert wait_until(lambda: counted() == counts, HANG_S)

    def await_policy(self) -> None:
        """The API server needs a moment to load it. A ready pod with another revision shows that it has."""
        pod = self.items("pods")["pd-1"]
        owners, labels = pod["metadata"]["ownerReferences"], {"app": "pd", "controller-revision-hash": "other"}
        owners[0]["controller"] = False
        metadata = {"name": "probe-0", "labels": labels, "ownerReferences": owners}
        self.run("create", "--filename=-", given=json.dumps({**pod, "metadata": metadata}))
        self.set_ready("probe-0")
        assert wait_until(lambda: not self.may_delete("probe-0"), HANG_S)
        self.set_ready("probe-0", is_ready=False)
        self.run("delete", "pod", "probe-0")

    def await_refusal(self, pod: str) -> None:
        """Wait until the controller has tried in vain to delete this pod."""
        refusal = rf"(?i)delete pod {pod} .* waits until all"
        assert wait_until(lambda: re.search(refusal, self.run("get", "events")), HANG_S), self.images()

    def await_image(self, image: str, *pods: str) -> None:
        assert wait_until(lambda: self.having(image) == {*pods}, HANG_S), self.images()


@pytest.fixture
def cluster(kubectl: list[str]) -> Cluster:
    """All pods have the image "old", and are ready."""
    cluster = Cluster(kubectl)
    cluster.apply("old")
    assert cluster.having("old") == set(PODS), "none can become ready before a majority runs"
    cluster.set_ready(*PODS)
    cluster.await_ready(pd=3, store=3)
    return cluster


@pytest.fixture
def held(cluster: Cluster) -> Cluster:
    """A rollout of the image "new" waits for pd-0 and store-0."""
    cluster.set_ready("pd-0", "store-0", is_ready=False)
    cluster.await_ready(pd=2, store=2)
    cluster.await_policy()
    cluster.apply("new")
    cluster.await_refusal("pd-2")
    cluster.await_refusal("store-2")
    assert cluster.having("old") == set(PODS)
    return cluster


def test_applying_a_change_replaces_the_pods_and_kubectl_follows_that(cluster: Cluster) -> None:
    cluster.apply("new")
    for count in (1, 2, 3):
        replaced = [*PODS[:count], *PODS[3 : 3 + count]]
        cluster.await_image("new", *replaced)
        cluster.set_ready(*replaced)
    for name in ("pd", "store"):
        cluster.run("rollout", "status", f"statefulset/{name}")


def test_a_rollout_goes_on_once_the_sick_pod_is_ready_or_replaced(held: Cluster) -> None:
    held.set_ready("pd-0")
    held.await_image("new", "pd-2")
    held.run("delete", "pod", "store-0")
    held.await_image("new", "pd-2", "store-0")
    held.set_ready("store-0")
    held.await_image("new", "pd-2", "store-0", "store-2")


def test_a_broken_image_reaches_one_pod_of_a_set_and_can_be_taken_back(cluster: Cluster) -> None:
    cluster.apply("broken")
    cluster.await_image("broken", "pd-2", "store-2")
    cluster.set_ready("pd-2", "store-2", is_ready=False)
    cluster.apply("old")
    cluster.await_image("old", *PODS)


def test_without_a_rollout_any_pod_can_be_deleted(cluster: Cluster) -> None:
    cluster.set_ready("store-0", is_ready=False)
    cluster.await_ready(pd=3, store=2)
    cluster.run("delete", "pod", "store-1", "store-2")


def test_a_rollout_that_waits_does_not_keep_the_cluster_from_being_removed(held: Cluster) -> None:
    held.run("scale", "statefulset/pd", "--replicas=0")
    held.await_image("old", *PODS[3:])
    held.run("delete", "statefulset/store", "--cascade=foreground", "--wait=false")
    assert wait_until(lambda: held.may_delete("store-2"), HANG_S)


def test_a_rollout_that_waits_does_not_keep_the_namespace_from_being_removed(held: Cluster) -> None:
    assert not held.may_delete("store-2")
    held.run("delete", "namespace", held.namespace, "--wait=false")
    assert wait_until(lambda: held.may_delete("store-2"), HANG_S)
