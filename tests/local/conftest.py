import pytest

from flaredb.local import processes
from flaredb.local.fork_client import ForkServerClient


@pytest.fixture(autouse=True)
def own_fork_servers(request, monkeypatch):
    """These tests are about how processes start and end, so they do not share a fork server."""
    if "any_fork_server" not in request.fixturenames:
        monkeypatch.setattr(processes, "ForkServerClient", ForkServerClient)


@pytest.fixture
def any_fork_server():
    """For a test that the shared one serves as well."""


@pytest.fixture
def shop(tmp_path):
    """The path of a database that does not exist yet."""
    return tmp_path.resolve() / "shop"
