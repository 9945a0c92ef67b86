"""The shipped deployments can reach the places for backups that the docs advise."""

import re
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]


def text(name):
    return (ROOT / name).read_text()


def test_the_image_and_the_installer_bring_boto3():
    lists = re.findall(r"-r (requirements/\S+)", text("deploy/Dockerfile"))
    assert any("\nboto3==" in text(name) for name in lists)
    assert {f"!{name}" for name in lists} <= set(text("deploy/Dockerfile.dockerignore").split())
    assert "[s3]" in text("deploy/systemd/install.sh")


@pytest.mark.parametrize("setting", ["ReadWritePaths", "EnvironmentFile"])
def test_the_guide_names_what_the_unit_of_pd_allows(setting):
    (paths,) = re.findall(rf"^{setting}=(.+)", text("deploy/systemd/flaredb-pd.service"), re.M)
    for path in paths.split():
        assert path.startswith("-"), "PD would not start without it"
        assert f"`{path[1:]}`" in text("docs/deploy.md")


def test_all_members_of_pd_in_compose_share_a_directory():
    services = yaml.safe_load(text("deploy/compose.yaml"))["services"]
    assert all("backups:/backups" in services[f"pd{number}"]["volumes"] for number in (1, 2, 3))
    assert re.search(r"install -d -o flaredb .* /backups", text("deploy/Dockerfile"))
