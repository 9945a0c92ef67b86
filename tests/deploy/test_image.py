"""The image in a container engine, by compose.yaml, if there are an engine and the image."""

import shutil
import subprocess
from collections.abc import Iterator

import pytest
import yaml

import flaredb
from flaredb.local.waiting import wait_until
from tests.deploy.test_containers import DEPLOY
from tests.patience import HANG_S
from tests.skips import NO_CONTAINER_ENGINE

NETWORK = "172.31.80."
"""Not the one of compose.yaml, which may be in use."""


def has_image() -> bool:
    """Whether `docker` reaches an engine with the image."""
    if shutil.which("docker") is None:
        return False
    return subprocess.run(["docker", "image", "inspect", "flaredb"], capture_output=True, check=False).returncode == 0


class Project:
    """The services of compose.yaml, under another name and in another network."""

    def __init__(self) -> None:
        text = (DEPLOY / "compose.yaml").read_text(encoding="utf-8").replace("172.31.79.", NETWORK)
        self._file = text.encode()

    def run(self, *arguments: str) -> str:
        """What a command of Docker Compose prints."""
        command = ["docker", "compose", "--project-name=flaredb-test", f"--project-directory={DEPLOY}", "--file=-"]
        ran = subprocess.run([*command, *arguments], input=self._file, capture_output=True, check=False)
        assert ran.returncode == 0, ran.stderr.decode()
        return ran.stdout.decode()

    def start(self) -> None:
        """Start all, and wait until each is healthy."""
        self.run("up", "--detach", "--no-build", "--wait", f"--wait-timeout={HANG_S}")

    def containers(self) -> dict[str, dict[str, int]]:
        """By service, its exit status, and how often the engine has started it again."""
        ids = self.run("ps", "--all", "--quiet").split()
        found = yaml.safe_load(subprocess.run(["docker", "inspect", *ids], capture_output=True, check=True).stdout)
        return {
            item["Config"]["Labels"]["com.docker.compose.service"]: {
                "exit": item["State"]["ExitCode"],
                "restarts": item["RestartCount"],
            }
            for item in found
        }


@pytest.fixture
def project() -> Iterator[Project]:
    project = Project()
    try:
        yield project
    finally:
        project.run("down", "--volumes")


@pytest.mark.process
@pytest.mark.thorough
@pytest.mark.skipif(not has_image(), reason=NO_CONTAINER_ENGINE)
def test_a_cluster_of_containers(project: Project) -> None:
    project.start()
    with flaredb.connect(f"{NETWORK}11:2379") as db:
        db.put(b"hello", b"world")
    assert "Healthy: 3 stores" in project.run("exec", "-T", "store1", "flaredb", "--pd", f"{NETWORK}12:2379", "status")

    # Ends every process but the first, which then ends too.
    project.run("exec", "-T", "store1", "sh", "-c", "trap '' TERM; kill -9 -1")
    assert wait_until(lambda: project.containers()["store1"]["restarts"] == 1, HANG_S)

    # Store 1 is still starting.
    project.run("stop")
    assert {name: item["exit"] for name, item in project.containers().items() if item["exit"] not in (0, 143)} == {}
    project.run("down")
    project.start()
    with flaredb.connect(f"{NETWORK}11:2379") as db:
        assert db.get(b"hello") == b"world"
