"""The files for containers: their commands run as processes here, each with a loopback address of its own.

Images and volumes are not tested. test_kubernetes.py gives the manifests to Kubernetes.
"""

import os
import re
import shlex
import shutil
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest
import yaml

from flaredb.cli.pd_command import pd
from flaredb.cli.server_command import server
from flaredb.local.waiting import wait_until
from flaredb.security.certificates import create_ca, create_node
from tests.deploy.scrapes import configurations_in, urls_of_pd
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

DEPLOY = ROOT / "deploy"
NETWORK = f"127.{64 + os.getpid() % 64}.{os.getpid() // 64 % 250}."
"""Of this test run. On Linux, all of 127.0.0.0/8 is this machine."""

COMPOSE = yaml.safe_load((DEPLOY / "compose.yaml").read_text(encoding="utf-8"))
MANIFESTS = list(yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text(encoding="utf-8")))
SETS = [item for item in MANIFESTS if item["kind"] == "StatefulSet"]

pytestmark = pytest.mark.skipif(not sys.platform.startswith("linux"), reason="needs Linux's many loopback addresses")


@dataclass
class Container:
    """What runs in a container, translated for a process here."""

    address: str
    arguments: list[str]
    is_healthy: str
    """The command of its health check."""


class Containers:
    """Runs them, each with a data directory of its own."""

    def __init__(self, directory: Path, containers: Sequence[Container], environment: Mapping[str, str]) -> None:
        self.containers = containers
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        self._environment = {**os.environ, "PATH": path, **environment}
        self._directory = directory
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, *containers: Container) -> None:
        """Start these or all, without waiting."""
        for container in containers or self.containers:
            data = self._directory / container.address
            (data / "lost+found").mkdir(parents=True)
            command = ["flaredb", *(re.sub("/data$", str(data), argument) for argument in container.arguments)]
            with open(f"{data}.log", "wb") as log:
                self._processes[container.address] = subprocess.Popen(
                    command, env=self._environment, stdout=log, stderr=log
                )

    def lose_volume(self, container: Container) -> None:
        """Kill its process, and delete its data."""
        self._processes[container.address].kill()
        self._processes[container.address].wait()
        shutil.rmtree(self._directory / container.address)

    def run(self, command: str) -> int:
        """Exit status of a shell command."""
        return subprocess.run(["sh", "-c", command], env=self._environment, stdout=subprocess.DEVNULL).returncode

    def close(self) -> None:
        """Stop all, the stores first."""
        for process in reversed(self._processes.values()):
            process.terminate()
        for process in self._processes.values():
            process.wait(HANG_S)


def of_compose() -> list[Container]:
    """The services of compose.yaml, with the image's health check."""
    check = re.search(r"^HEALTHCHECK .*?CMD (.*)$", (DEPLOY / "Dockerfile").read_text(encoding="utf-8"), re.M | re.S)
    assert check is not None
    check_command = check[1].partition("\n")[0]
    found = []
    for service in COMPOSE["services"].values():
        if service["image"] != "flaredb":
            continue
        address = service["networks"]["default"]["ipv4_address"].replace("172.31.79.", NETWORK)
        arguments = shlex.split(service["command"].replace("172.31.79.", NETWORK))
        found.append(Container(address, arguments, re.sub(r"localhost|\$\(hostname\)", address, check_command)))
    return found


def of_kubernetes(certificates: Path) -> list[Container]:
    """The pods of kubernetes.yaml."""
    addresses = {
        f"{group['metadata']['name']}-{pod}": f"{NETWORK}{100 * (1 + place) + pod}"
        for place, group in enumerate(SETS)
        for pod in range(group["spec"]["replicas"])
    }

    def here(text: str, pod: str) -> str:
        text = text.replace("$(POD)", pod).replace("$(NODE)", f"node-{pod[-1]}").replace("/certs", str(certificates))
        text = text.replace("$(ZONE)", "")  # as before Kubernetes 1.35
        text = re.sub(r"([a-z]+-\d)\.[a-z]+\.flaredb\.svc", lambda match: addresses[match[1]], text)
        return text.replace("0.0.0.0", addresses[pod]).replace("localhost", addresses[pod])

    found = []
    for pod, address in addresses.items():
        group = next(group for group in SETS if group["metadata"]["name"] == pod[:-2])
        container = group["spec"]["template"]["spec"]["containers"][0]
        count = 2 if pod == "store-0" else 0  # no limits apply here
        arguments = [here(argument, pod).replace("=auto", f"={count}") for argument in container["args"]]
        check = shlex.join(container["readinessProbe"]["exec"]["command"])
        found.append(Container(address, arguments, here(check, pod)))
    return found


@pytest.fixture(params=nightly_after(1, ["kubernetes", "compose"]))
def containers(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Containers]:
    if request.param == "compose":
        found, environment = of_compose(), {}
    else:
        certificates = tmp_path / "certs"
        found = of_kubernetes(certificates)
        create_ca(certificates)
        create_node(certificates, [container.address for container in found])
        template = SETS[0]["spec"]["template"]["spec"]["containers"][0]["env"]
        given = [item for item in template if "value" in item]
        environment = {item["name"]: item["value"].replace("/certs", str(certificates)) for item in given}
    first = f"{found[0].address}:2379"
    running = Containers(tmp_path, found, {"FLAREDB_URL": first, "FLAREDB_PD": first, **environment})
    try:
        running.start()
        yield running
    finally:
        running.close()


def test_the_command_line_accepts_every_flag() -> None:
    for container in [*of_compose(), *of_kubernetes(Path("/certs"))]:
        name, *arguments = container.arguments
        command = {"pd": pd, "server": server}[name]
        assert command.make_context(name, arguments).params["data_dir"] == "/data"


def scraped(containers: Containers, certificates: Path) -> str:
    """What PD's members answer to the Prometheus of these containers."""
    is_compose, context = not certificates.exists(), None
    (configuration,) = configurations_in("deploy/compose.yaml" if is_compose else "docs/reference/containers.md")
    if not is_compose:
        context = ssl.create_default_context(cafile=certificates / "ca.crt")
        context.load_cert_chain(certificates / "node.crt", certificates / "node.key")
    text = ""
    for url in urls_of_pd(configuration):
        here = re.sub(r"pd-(\d)\.pd\.flaredb\.svc", lambda pod: containers.containers[int(pod[1])].address, url)
        here = here.replace("172.31.79.", NETWORK)
        assert f"//{NETWORK}" in here
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        with opener.open(here, timeout=HANG_S) as answer:
            text += answer.read().decode()
    return text


@pytest.mark.process
@pytest.mark.thorough
def test_commands_health_checks_and_lost_volumes(containers: Containers, tmp_path: Path) -> None:
    assert wait_until(lambda: containers.run("flaredb status") == 0, HANG_S)
    for container in containers.containers:
        assert wait_until(lambda check=container.is_healthy: containers.run(check) == 0, HANG_S), container
    is_spread = "flaredb status | grep 'Survives the failure of any 1 host' && flaredb status"
    assert wait_until(lambda: containers.run(is_spread) == 0, HANG_S)
    assert containers.run("flaredb kv put hello world") == 0
    assert wait_until(lambda: "\nflaredb_cluster_health 0" in scraped(containers, tmp_path / "certs"), HANG_S)

    member, store = containers.containers[2], containers.containers[-1]
    name = pd.make_context("pd", member.arguments[1:]).params["name"]
    removal = f"flaredb ctl member delete name {name}"
    assert f"ctl member delete name {name} --yes" in (ROOT / "docs/reference/containers.md").read_text(encoding="utf-8")
    containers.lose_volume(member)
    containers.lose_volume(store)
    containers.start(store)
    if name == "pd3":  # the new process may start before or after the removal
        assert wait_until(lambda: containers.run(f"{removal} --yes") == 0, HANG_S)
        containers.start(member)
    else:
        assert containers.run(f"flaredb kv get absent --timeout {HANG_S}") == 3  # PD has a leader
        containers.start(member)
        assert wait_until(lambda: removal in (tmp_path / f"{member.address}.log").read_text(encoding="utf-8"), HANG_S)
        assert containers.run(f"{removal} --yes") == 0
    is_back = f"({member.is_healthy}) && ({store.is_healthy}) && flaredb status"
    assert wait_until(lambda: containers.run(f"sleep 1; {is_back}") == 0, HANG_S)
    assert containers.run("flaredb ctl member | grep -cw well | grep 3 && flaredb kv get hello | grep world") == 0


def test_prometheus_in_compose_asks_every_process() -> None:
    settings = yaml.safe_load(COMPOSE["configs"]["prometheus"]["content"])
    asked = [target for job in settings["scrape_configs"] for target in job["static_configs"][0]["targets"]]
    ports = {"pd": 2379, "server": 20180}
    assert [target.replace("172.31.79.", NETWORK) for target in asked] == [
        f"{container.address}:{ports[container.arguments[0]]}" for container in of_compose()
    ]


def test_the_pods_meet_the_restricted_security_level() -> None:
    for pod in (group["spec"]["template"]["spec"] for group in SETS):
        (context,) = (pod["securityContext"] | container["securityContext"] for container in pod["containers"])
        assert (context["runAsNonRoot"], context["allowPrivilegeEscalation"]) == (True, False)
        assert (context["seccompProfile"], context["capabilities"]) == ({"type": "RuntimeDefault"}, {"drop": ["ALL"]})


def test_the_image_is_made_of_files_that_exist() -> None:
    text = (DEPLOY / "Dockerfile").read_text(encoding="utf-8")
    copied = [name for line in re.findall(r"^COPY (?!--from)(.*) \S+$", text, re.M) for name in line.split()]
    assert copied
    assert not [name for name in copied if not (ROOT / name).exists()]


@pytest.mark.thorough
@pytest.mark.parametrize("program", ["docker-compose", "docker-compose-2"])
def test_docker_compose_accepts_its_file(program: str) -> None:
    """Version 2 has another parser of YAML than later ones."""
    if shutil.which(program) is None:
        pytest.skip(f"{program} is not installed")
    subprocess.run([program, "--profile=monitoring", "-f", DEPLOY / "compose.yaml", "config", "--quiet"], check=True)
