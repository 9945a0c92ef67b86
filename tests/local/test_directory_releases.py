"""Programs of the last release and of today share a directory, whichever has started its servers. Older ones do not."""

import contextlib
import sys

import pytest

from flaredb.errors import ConfigError
from flaredb.local.waiting import wait_until
from tests.local.directories import USER, ask, kill_servers, no_servers, opened, running, servers_of, wrapped_python
from tests.marks import nightly_after
from tests.patience import HANG_S
from tests.releases.commits import LAST, environment_of

pytestmark = [
    pytest.mark.process,
    pytest.mark.thorough,
    pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc"),
]


@pytest.fixture
def release():
    return LAST


@pytest.fixture
def former(release, tmp_path_factory):
    """The directory that has the package of the release."""
    return environment_of(release, tmp_path_factory.mktemp("release"))["PYTHONPATH"]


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


@pytest.mark.parametrize("release", nightly_after(1, ["0.10.0", "0.3.0"]))
def test_older_servers_are_refused_and_go_on(release, former, shop):
    with former_user(former, shop) as old:
        assert ask(old) == "1"
        with pytest.raises(ConfigError, match=rf"run FlareDB {release}, which is too old: close it in all programs"):
            opened(shop)
        assert ask(old) == "2"
    assert no_servers(shop)
    with opened(shop) as db:
        assert db.increment(b"n") == 3


@pytest.mark.parametrize("release", nightly_after(1, ["0.9.0", "0.3.0"]))
def test_an_older_program_is_refused(former, shop):
    with opened(shop) as db, former_user(former, shop) as old:
        assert "this client runs a release before FlareDB" in ask(old)
        assert db.increment(b"n") == 1
