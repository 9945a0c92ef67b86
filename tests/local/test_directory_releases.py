"""Programs of a release and of today share a directory, whichever has started its servers."""

from __future__ import annotations

import contextlib
import shutil
import sys

import pytest

from flaredb.client.directory import use
from flaredb.errors import ClusterChangedError, ConfigError, ConnectionError
from flaredb.local.waiting import wait_until
from tests.integration.test_upgrade import RELEASES, environment_of
from tests.local.directories import USER, ask, kill_servers, no_servers, opened, running, servers_of, wrapped_python
from tests.marks import nightly_after
from tests.patience import HANG_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc"),
]


@pytest.fixture(params=nightly_after(1, reversed(RELEASES)))
def release(request):
    return request.param


@pytest.fixture
def former(release, tmp_path_factory):
    """The directory that has the package of the release."""
    return environment_of(RELEASES[release], tmp_path_factory.mktemp("release"))["PYTHONPATH"]


def former_user(former, shop, timeout_s=120):
    return running("-c", f"import sys; sys.path.insert(0, {former!r})\n{USER}", shop, timeout_s)


def version_of_servers(shop):
    return (shop / "store/VERSION").read_text().split()[-1]


def test_in_both_orders(release, former, shop):
    with former_user(former, shop) as old:
        assert ask(old) == "1"
        with opened(shop) as db:
            assert (db.increment(b"n"), version_of_servers(shop)) == (2, release)
            old.stdin.close()
            assert old.wait() == 0
            kill_servers(shop)
            assert db.get(b"n") == b"2"
            assert version_of_servers(shop) != release
            with former_user(former, shop) as later:
                assert ask(later) == "3"
                db.close()
                assert ask(later) == "4"
                later.stdin.close()
                assert later.wait() == 0
    assert no_servers(shop)


def test_at_once(former, shop):
    with contextlib.ExitStack() as stack:
        users = [
            stack.enter_context(user)
            for _ in range(3)
            for user in (former_user(former, shop), running("-c", USER, shop))
        ]
        assert [int(ask(user)) for user in users] == [1, 2, 3, 4, 5, 6]
        assert wait_until(lambda: len(servers_of(shop)) == 1, HANG_S)
    assert no_servers(shop)


def test_each_launches_the_servers_of_the_other(release, former, shop, tmp_path, monkeypatch):
    """As when the package was replaced under a running program."""
    monkeypatch.setenv("FLAREDB_PYTHON", sys.executable)
    with former_user(former, shop) as old:
        assert ask(old) == "1"
        assert version_of_servers(shop) != release
    assert no_servers(shop)
    monkeypatch.setenv("FLAREDB_PYTHON", wrapped_python(tmp_path / "python", f'export PYTHONPATH="{former}"'))
    with opened(shop) as db:
        assert (db.increment(b"n"), version_of_servers(shop)) == (2, release)


@pytest.mark.parametrize("release", ["0.3.0"])
def test_servers_of_0_3_whose_files_change(former, shop, monkeypatch):
    monkeypatch.setattr(use, "NOTICE_S", 0)
    with former_user(former, shop) as old:
        assert ask(old) == "1"
        with opened(shop) as db:
            db.get(b"n")
            shop.rename(moved := shop.with_name("moved"))
            with pytest.raises(ClusterChangedError):
                db.increment(b"n")
        shutil.rmtree(moved / "certs")
        with pytest.raises(ConfigError, match=r"certificates .* were removed.*close it in all programs"):
            opened(moved)
        shutil.rmtree(moved / "run")
        with pytest.raises(ConnectionError, match=r"another process uses pd/.*close the database in all programs"):
            opened(moved)
        assert ask(old) == "2"


@pytest.mark.parametrize("release", ["0.3.0"])
def test_a_program_of_0_3_learns_that_its_directory_has_moved(former, shop):
    with opened(shop), former_user(former, shop, timeout_s=20) as old:
        assert ask(old) == "1"
        shop.rename(moved := shop.with_name("moved"))
        assert no_servers(moved)
        assert "moved or deleted" in ask(old)
