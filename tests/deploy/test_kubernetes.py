"""kubernetes.yaml, with the real API server and controller. Without nodes, the tests say which pods are ready."""

import contextlib
import itertools
import json
import re
import select
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from subprocess import PIPE

import pytest

from flaredb.local.ports import PortPicker
from flaredb.local.waiting import wait_until
from flaredb.security.certificates import create_ca, create_node
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
MANIFESTS = (ROOT / "deploy/kubernetes.yaml").read_text(encoding="utf-8")
GUIDE = (ROOT / "docs/reference/containers.md").read_text(encoding="utf-8")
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
        self.kubectl = [*kubectl, f"--namespace={self.namespace}"]

    def run(self, *words: str, given: str = "") -> str:
        ran = subprocess.run([*self.kubectl, *words], input=given, capture_output=True, text=True, timeout=HANG_S)
        assert ran.returncode == 0, ran.stderr
        return ran.stdout

    def items(self, kind: str) -> dict[str, dict]:
        return {item["metadata"]["name"]: item for item in json.loads(self.run("get", kind, "--output=json"))["items"]}

    def images(self) -> dict[str, str]:
        return {name: pod["spec"]["containers"][0]["image"] for name, pod in self.items("pods").items()}

    def having(self, image: str) -> set[str]:
        return {name for name, its in self.images().items() if its == image}

    def manifests(self, image: str) -> str:
        text = re.sub(r"([nN]ame|namespace): flaredb", rf"\1: {self.namespace}", MANIFESTS)
        return text.replace("image: flaredb", f"image: {image}")

    def apply(self, image: str) -> None:
        """Returns once the controller has acted on the change."""
        self.run("apply", "--validate=strict", "--filename=-", given=self.manifests(image))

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


class Rollout:
    """The guide's commands in a shell. In place of ``flaredb status`` in a pod, the test gives each verdict."""

    def __init__(self, cluster: Cluster, shell: subprocess.Popen[str]) -> None:
        self._cluster, self._shell = cluster, shell

    def asks(self) -> bool:
        """Wait until the commands ask for a verdict; False if they have ended instead."""
        assert select.select([self._shell.stdout], [], [], HANG_S)[0]
        return bool(self._shell.stdout.readline())

    def answer(self, exit_status: int) -> bool:
        """Returns whether they ask again."""
        print(exit_status, file=self._shell.stdin, flush=True)
        return self.asks()

    def finish(self, image: str) -> None:
        """Approve each pod, once the one before is back."""
        while self.answer(0):
            assert wait_until(lambda: len(self._cluster.images()) == len(PODS), HANG_S)
            self._cluster.set_ready(*PODS)
        assert self._shell.wait(HANG_S) == 0
        for name in ("pd", "store"):
            self._cluster.run("rollout", "status", f"statefulset/{name}")
        assert self._cluster.having(image) == set(PODS)


@contextlib.contextmanager
def rollout(cluster: Cluster, image: str, directory: Path) -> Iterator[Rollout]:
    """Begins once the commands ask for the first verdict."""
    (directory / "deploy").mkdir(exist_ok=True)
    (directory / "deploy/kubernetes.yaml").write_text(cluster.manifests(image), encoding="utf-8")
    stand_ins = f"""
        sleep() {{ :; }}
        kubectl() {{
            case "$*" in "exec "*" status") echo >&3; read -r verdict; return "$verdict";; esac
            {shlex.join(cluster.kubectl)} "$@" < /dev/null
        }}
        exec 3>&1 1>&2
    """
    script = stand_ins + commands_with("OnDelete").replace("--namespace flaredb", "")
    with subprocess.Popen(["sh", "-c", script], cwd=directory, stdin=PIPE, stdout=PIPE, text=True) as shell:
        try:
            running = Rollout(cluster, shell)
            assert running.asks()
            yield running
        finally:
            shell.kill()


def commands_with(word: str) -> str:
    """The commands of the guide's block that has this word."""
    (block,) = (block for block in re.findall(r"```console\n(.*?)```", GUIDE, re.DOTALL) if word in block)
    return re.sub(r"(?m)^\$ ", "", block)


def test_applying_a_change_replaces_the_pods_and_kubectl_follows_that(cluster: Cluster) -> None:
    cluster.apply("new")
    for count in (1, 2, 3):
        replaced = [*PODS[:count], *PODS[3 : 3 + count]]
        cluster.await_image("new", *replaced)
        cluster.set_ready(*replaced)
    for name in ("pd", "store"):
        cluster.run("rollout", "status", f"statefulset/{name}")


def test_applying_alone_stops_a_ready_pod_while_another_is_down(cluster: Cluster) -> None:
    cluster.set_ready("pd-0", "store-0", is_ready=False)
    cluster.await_ready(pd=2, store=2)
    cluster.apply("new")
    cluster.await_image("new", "pd-2", "store-2")


def test_a_broken_image_reaches_one_pod_of_a_set_and_can_be_taken_back(cluster: Cluster) -> None:
    cluster.apply("broken")
    cluster.await_image("broken", "pd-2", "store-2")
    cluster.set_ready("pd-2", "store-2", is_ready=False)
    cluster.apply("old")
    cluster.await_image("old", *PODS)


def test_the_guide_replaces_one_pod_for_each_healthy_verdict(cluster: Cluster, tmp_path: Path) -> None:
    def strategies() -> list[dict]:
        return [each["spec"]["updateStrategy"] for each in cluster.items("statefulsets").values()]

    before = strategies()
    with rollout(cluster, "new", tmp_path) as running:
        for count in range(len(PODS)):
            assert running.answer(1)
            assert running.answer(2)
            assert cluster.having("new") == set(sorted(PODS)[:count])
            assert running.answer(0)
            cluster.await_image("new", *sorted(PODS)[: count + 1])
            cluster.set_ready(*PODS)
        assert running.answer(1)
        running.finish("new")
    assert strategies() == before
    cluster.apply("newer")
    cluster.await_image("newer", "pd-2", "store-2")


def test_a_rollout_that_waits_locks_nobody_out(cluster: Cluster, tmp_path: Path) -> None:
    """The change cures a sick pod, breaks the next one, and is taken back."""
    cluster.set_ready("store-1", is_ready=False)
    with rollout(cluster, "broken", tmp_path) as running:
        assert running.answer(1)
        cluster.run("delete", "pod", "store-1")
        cluster.await_image("broken", "store-1")
        assert running.answer(0)
        cluster.await_image("broken", "store-1", "pd-0")
    cluster.apply("old")
    cluster.run("delete", "pod", "pd-0")
    assert wait_until(lambda: cluster.images().get("pd-0") == "old", HANG_S)
    with rollout(cluster, "old", tmp_path) as running:
        running.finish("old")
