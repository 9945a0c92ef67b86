"""Whatever happens to the files of a directory, a program works, or gets an error that names the cause."""

import errno
import fcntl
import os
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest

import flaredb
from flaredb.client.directory import layout, locks
from flaredb.client.directory.launch import Launch
from flaredb.client.directory.use import Directory, wait
from flaredb.errors import ClusterChangedError, ConfigError, ConnectionError, UndeterminedError
from flaredb.local.certificates import LocalCertificates
from flaredb.local.directory_lifetime import _Data
from flaredb.local.directory_servers import local_locking
from flaredb.local.waiting import wait_until
from tests.cli.rig import run
from tests.local.directories import hook_servers, kill_servers, no_servers, opened, output_of, servers_of
from tests.patience import HANG_S

process, thorough = pytest.mark.process, pytest.mark.thorough
pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc")

TOLD = "moved or deleted, or another was put in its place.*open it again"


@pytest.fixture
def copy(shop):
    """A copy of ``shop``, in which k is "copy"."""
    with opened(shop) as db:
        db.put(b"k", b"copy")
    return shutil.copytree(shop, shop.with_name("copy"))


def swap(shop, copy):
    shop.rename(shop.with_name("aside"))
    copy.rename(shop)


def delete_and_copy(shop, copy):
    def is_deleted():  # the engines add and remove files until the servers notice
        shutil.rmtree(shop, ignore_errors=True)
        return not shop.exists()

    assert wait_until(is_deleted, HANG_S)
    shutil.copytree(copy, shop)


def swap_parts(shop, copy):
    for part in ("pd", "store"):
        (shop / part).rename(shop.with_name(part))
        (copy / part).rename(shop / part)


@process
@pytest.mark.parametrize(
    "restore", [swap, *(pytest.param(one, marks=thorough) for one in (delete_and_copy, swap_parts))]
)
def test_no_call_reaches_data_that_was_set_aside(shop, copy, restore):
    with opened(shop) as db:
        db.put(b"k", b"newer")
        txn = db.transaction()
        txn.put(b"order", b"1")
        restore(shop, copy)
        for call in (txn.commit, lambda: db.put(b"order", b"1"), lambda: db.get(b"k"), lambda: list(db.scan())):
            with pytest.raises(ClusterChangedError, match=TOLD):
                call()
        with opened(shop) as again:
            assert again.get_many([b"k", b"order"]) == [b"copy", None]
            again.put(b"k", b"restored")
    assert no_servers(shop)
    assert no_servers(shop.with_name("aside"))


@process
@thorough
def test_files_that_are_overwritten_in_place_end_the_servers(shop, copy):
    """As rsync does it: a file that looks the same stays."""
    with opened(shop) as db:
        db.put(b"k", b"newer")
        for part in ("pd", "store"):
            for file in (shop / part).iterdir():
                if file.is_file() and file.name not in ("IDENTITY", "LOCK"):
                    file.unlink(missing_ok=True)  # the engine removes files too
            shutil.copytree(copy / part, shop / part, ignore=lambda *_: ["IDENTITY", "LOCK"], dirs_exist_ok=True)
        with pytest.raises((ClusterChangedError, UndeterminedError)):
            db.put(b"order", b"1")
        with pytest.raises(ClusterChangedError, match=TOLD):
            db.put(b"order", b"1")
    with opened(shop) as db:
        assert db.get_many([b"k", b"order"]) == [b"copy", None]


def test_a_later_manifest_of_the_engine_is_no_replacement(tmp_path):
    def write_current(number):
        (tmp_path / "next").write_text(f"MANIFEST-{number:06}\n")
        (tmp_path / "next").replace(tmp_path / "CURRENT")

    (tmp_path / "IDENTITY").touch()
    write_current(5)
    data = _Data(str(tmp_path))
    write_current(9)
    assert not data.is_replaced()
    write_current(5)
    assert data.is_replaced()


@process
@thorough
async def test_a_link_that_leads_elsewhere_sets_the_directory_aside(shop, copy):
    link = shop.with_name("link")
    link.symlink_to(shop)
    async with flaredb.aio.open(link, timeout=HANG_S) as db:
        link.unlink()
        await db.put(b"k", b"the database is where it was")
        link.symlink_to(copy)
        with pytest.raises(ClusterChangedError, match=TOLD):
            await db.put(b"k", b"v")


@process
@thorough
def test_a_renamed_directory_serves_under_its_new_name_only(shop):
    with opened(shop) as db:
        directory = Directory(str(shop))  # an idle user
        wait(directory.starting())
        (former,) = servers_of(shop)
        shop.rename(moved := shop.with_name("moved"))
        with opened(moved) as other:
            count = 0
            while former in servers_of(moved):  # for the users that do not look at the path, such as commands
                count += 1
                assert other.increment(b"n") == count
            assert other.increment(b"n") == count + 1
        with pytest.raises(ClusterChangedError, match=TOLD):
            db.get(b"n")
        wait(directory.closing())
    assert not shop.exists()


FINISHING_HOOK = """
import sys

def note(frame, event, _):
    if event == "call" and frame.f_code.co_qualname == "DirectoryUpkeep.finish":
        open("finished", "w").close()

sys.setprofile(note)
"""


@process
@thorough
def test_servers_that_were_set_aside_do_not_serve_on_for_their_upkeep(shop, tmp_path, monkeypatch):
    hook_servers(tmp_path, monkeypatch, FINISHING_HOOK)
    with opened(shop):
        shop.rename(moved := shop.with_name("moved"))
        assert no_servers(moved)
    assert not (moved / "finished").exists()
    opened(moved).close()
    assert (moved / "finished").exists()


@process
@thorough
def test_a_copy_by_hard_links_does_not_lead_to_the_servers_of_its_original(shop):
    with opened(shop) as db:
        copy = shutil.copytree(shop, shop.with_name("copy"), copy_function=os.link)
        with pytest.raises(ConfigError, match=r"hard links.*cp -a"), opened(copy) as other:
            other.put(b"k", b"meant for the copy")
        assert db.get(b"k") is None


HELPERS = [
    "run/users.lock",
    "run/servers.lock",
    "run/address",
    "certs",
    "flaredb.json",
    "*/*.log",
    "*/*[Ll][Oo][Cc][Kk]",
]


@process
@pytest.mark.parametrize("pattern", ["run", *(pytest.param(one, marks=thorough) for one in HELPERS)])
@pytest.mark.thorough
def test_helper_files_are_removed_beside_writes(shop, pattern):
    done = Event()

    def write():
        count = 0
        while not done.is_set():
            count += 1
            assert db.increment(b"n") == count
        return count

    with opened(shop) as db, ThreadPoolExecutor(1) as pool:
        (former,) = servers_of(shop)
        assert db.get(b"n") is None
        writer = pool.submit(write)
        try:
            assert wait_until(lambda: db.get(b"n"), HANG_S)
            for path in list(shop.glob(pattern)):
                gone = path.rename(shop.with_name("gone"))  # in one step, because a restart makes new files there
                shutil.rmtree(gone) if gone.is_dir() else gone.unlink()
            assert wait_until((shop / "flaredb.json").exists, HANG_S)
            with opened(shop) as other:
                other.put(b"k", b"v")
            assert wait_until(lambda: former not in servers_of(shop), HANG_S)
        finally:
            done.set()
        count = writer.result()
        assert db.get(b"k") == b"v"
        kill_servers(shop)
        assert db.get(b"n") == b"%d" % count
    assert no_servers(shop)


REMOVING_HOOK = """
import os, shutil, sys

def remove_once(frame, event, _):
    if event == "call" and frame.f_code.co_qualname == {step!r} and not os.path.exists({done!r}):
        open({done!r}, "w").close()
        shutil.rmtree("certs")

sys.setprofile(remove_once)
"""


@process
@thorough
@pytest.mark.parametrize(
    "step", ["LocalCertificates.owners", "PdNode.__init__", "StoreNode.__init__", "Lifetime.serve"]
)
def test_certificates_are_removed_during_the_start(shop, tmp_path, monkeypatch, step):
    done = tmp_path / "done"
    hook_servers(tmp_path, monkeypatch, REMOVING_HOOK.format(step=step, done=str(done)))
    with opened(shop) as db:
        assert db.increment(b"n") == 1
    assert done.exists()


@process
@thorough
def test_a_second_server_waits_even_without_any_file_of_a_lock(shop):
    with opened(shop) as db, ThreadPoolExecutor(1) as pool:
        (former,) = servers_of(shop)
        certificate = (shop / "certs/ca.crt").read_bytes()
        os.kill(former, signal.SIGSTOP)
        try:
            shutil.rmtree(shop / "run")
            for part in ("pd", "store"):
                (shop / part / "LOCK").unlink()
            opening = pool.submit(opened, shop)
            assert wait_until(locks.Locks(shop).has_users, HANG_S)
            Launch(shop, locks.Locks(shop)).close()  # as a program of 0.3 would

            def waits_for_the_data():
                others = set(servers_of(shop)) - {former}
                return any(fd.resolve() == shop / "pd" for pid in others for fd in Path(f"/proc/{pid}/fd").iterdir())

            assert wait_until(waits_for_the_data, HANG_S)
            assert not wait_until(lambda: (shop / "certs/ca.crt").read_bytes() != certificate, 1)
        finally:
            os.kill(former, signal.SIGCONT)
        with opening.result() as other:
            assert [other.increment(b"n"), db.increment(b"n")] == [1, 2]


@process
@thorough
def test_a_removed_log_is_begun_anew_and_a_long_one_set_aside(shop):
    Directory(str(shop))
    (shop / "servers.log").write_bytes(b"\n" * 2**21)
    with opened(shop):
        assert (shop / "servers.log.1").stat().st_size >= 2**21
        (shop / "servers.log").unlink()
        shutil.rmtree(shop / "certs")
        assert wait_until(
            lambda: "certs/" in (log.read_text() if (log := shop / "servers.log").exists() else ""), HANG_S
        )


LOGGING_HOOK = """
import logging, os, sys

def log_without_a_file(frame, event, _):
    if event == "call" and frame.f_code.co_qualname == "Lifetime.serve":
        os.unlink("servers.log")
        logging.getLogger("flaredb").warning("a line")
        for handler in logging.getLogger().handlers:
            handler.flush()
        os.mkdir("../begun anew" if os.path.exists("servers.log") else "../still missing")

sys.setprofile(log_without_a_file)
"""


@process
@thorough
def test_a_line_of_the_log_puts_no_file_in_the_way_of_a_deletion(shop, tmp_path, monkeypatch):
    """The log may be the first of all files to go. Only if the others stay is it begun anew."""
    hook_servers(tmp_path, monkeypatch, LOGGING_HOOK)
    with opened(shop):
        assert shop.with_name("still missing").exists()
        assert wait_until((shop / "servers.log").exists, HANG_S)
        assert run("ctl", "config", "set", "gc-life-time", "20m", "--db", str(shop)).code == 0
    assert "setting changed" in (shop / "servers.log").read_text()


def test_a_missing_marker_is_named(shop):
    for part in ("pd", "store", "run"):
        (shop / part).mkdir(parents=True)
    with pytest.raises(ConfigError, match=r"flaredb\.json was removed.*put that file back"):
        opened(shop)


def test_the_parents_of_a_new_directory_are_synced(shop, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append(Path(f"/proc/self/fd/{fd}").resolve()))
    layout.claim(str(shop / "a/b"), create=True)
    assert synced[:3] == [shop / "a", shop, shop.parent]
    synced.clear()
    layout.claim(str(shop / "a/b"), create=True)
    assert not synced


FAILING = """
import flaredb, sys
try:
    flaredb.open(sys.argv[1])
except (flaredb.errors.ConfigError, flaredb.errors.ConnectionError) as error:
    print(error)
"""


def in_namespaces(*options):
    command = ["unshare", *options]
    if not shutil.which("unshare") or subprocess.run([*command, "true"], capture_output=True, check=False).returncode:
        pytest.skip("needs unshare, and the right to make namespaces")
    return command


@process
@thorough
def test_read_only_files_are_named(shop, copy):
    without_rights = in_namespaces("--map-user=1000") if os.geteuid() == 0 else ()
    for name in ("run/users.lock", "servers.log", "certs", "store", "pd/LOCK"):
        mode = (shop / name).stat().st_mode
        (shop / name).chmod(mode & 0o555)
        said = output_of(FAILING, shop, before=without_rights)
        assert name in said
        assert "chmod -R u+w" in said
        (shop / name).chmod(mode)
    with opened(shop) as db:
        assert db.get(b"k") == b"copy"


@process
@thorough
def test_a_read_only_file_system_is_named(shop, copy):
    mounting = f'mount --bind "{shop}" "{shop}" && mount -o remount,bind,ro "{shop}" && exec "$@"'
    said = output_of(FAILING, shop, before=[*in_namespaces("-rm"), "sh", "-c", mounting, "sh"])
    assert "Read-only file system; mount it for writing" in said


@process
def test_locks_as_on_nfs_and_servers_on_another_machine(shop, monkeypatch):
    def flock(fd, kind, real=fcntl.flock):
        if kind & fcntl.LOCK_EX and fcntl.fcntl(fd, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        real(fd, kind)

    monkeypatch.setattr(fcntl, "flock", flock)
    with opened(shop) as db:
        monkeypatch.setattr(locks, "_network", lambda: "of another machine")
        with pytest.raises(ConfigError, match=r"open on another machine.*close it there"):
            opened(shop)
        db.put(b"k", b"v")
    assert not Directory(str(shop)).locks.has_servers()


def test_a_file_system_without_shared_locks_is_refused(shop, monkeypatch):
    def flock(_fd, _kind):
        raise OSError(errno.ENOLCK, os.strerror(errno.ENOLCK))

    monkeypatch.setattr(fcntl, "flock", flock)
    with pytest.raises(ConfigError, match=r"file system .* has no file locks.*local disk"):
        opened(shop)
    mounts = (
        "36 1 0:40 / /a rw shared:1 - nfs4 h:/a rw,vers=4.2,local_lock=none\n"
        "37 1 0:41 / /b rw - nfs h:/b rw,vers=3,nolock,local_lock=all\n"
    )
    assert [local_locking(mounts, os.makedev(0, minor)) for minor in (40, 41, 42)] == ["", "nolock", ""]


@process
def test_a_grown_directory_that_is_stopped_names_the_command(shop):
    Directory(str(shop))
    with socket.socket() as unheard:
        unheard.bind(("127.0.0.1", 0))
        layout.write_marker(shop, (f"127.0.0.1:{unheard.getsockname()[1]}",), (".",))
        (shop / "certs").mkdir()
        LocalCertificates(shop / "certs").make()
        with flaredb.open(shop) as db, pytest.raises(ConnectionError, match=f"flaredb node {shop}"):
            db.get(b"k")
        command = [sys.executable, "-m", "flaredb", "kv", "get", "k", "--db", shop]
        assert f"flaredb node {shop}" in subprocess.run(command, capture_output=True, text=True, check=False).stderr


def test_a_marker_that_cannot_be_examined_is_not_taken_for_that_of_a_new_database(tmp_path, monkeypatch):
    def failing(*_arguments, **_options):
        raise OSError(errno.EIO, "Input/output error")

    layout.write_marker(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(os, "stat", failing)
        marker = layout.read_marker(tmp_path)
    assert marker.has_served
