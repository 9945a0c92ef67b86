"""A directory opens and closes in whatever program, and wherever that runs."""

import contextlib
import fcntl
import importlib.util
import itertools
import os
import posix
import shutil
import signal
import sys
import sysconfig
from datetime import UTC, datetime
from pathlib import Path

import pytest

import flaredb
from flaredb.client.directory import use
from flaredb.client.directory.descriptors import Descriptor
from flaredb.client.directory.locks import USERS, Locks
from flaredb.client.directory.use import Directory
from flaredb.errors import ConnectionError
from flaredb.local.waiting import wait_until
from flaredb.security.certificates import read_facts
from tests.chaos.clocks import REAL_DURATIONS
from tests.local.directories import (
    USER,
    no_servers,
    opened,
    output_of,
    running,
    servers_of,
    wrapped_python,
)
from tests.patience import HANG_S

process, thorough = pytest.mark.process, pytest.mark.thorough
pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="finds processes in /proc")

ONCE = """
import flaredb, sys
with flaredb.open(sys.argv[1], timeout=120) as db:
    print(db.increment(b"n"))
"""


def modules(directory, **sources):
    directory.mkdir()
    for name, source in sources.items():
        (directory / f"{name}.py").write_text(source)
    return str(directory)


@process
def test_the_servers_get_no_hook_setting_or_module_of_the_program(shop, tmp_path):
    hook = (
        "import sys\nprint('x' * 100_000, flush=True)\nif 'fork' in ' '.join(sys.orig_argv): sys.modules['ssl'] = None"
    )
    own = modules(tmp_path / "own", uvloop="1 / 0", rocksdict="1 / 0")
    code = f"import sys; sys.path.insert(0, {own!r})\n{ONCE}"
    path = os.pathsep.join([modules(tmp_path / "hook", sitecustomize=hook), os.environ.get("PYTHONPATH", "")])
    assert output_of(code, shop, PYTHONPATH=path, PYTHONWARNINGS="error", PYTHONVERBOSE="1").endswith("\n1")
    assert "import " not in (shop / "servers.log").read_text()


@process
@thorough
@pytest.mark.parametrize("flags", ["-I", "-E -OO", "-I -X dev -W error -bb"])
def test_flags_of_the_interpreter(shop, tmp_path, flags):
    broken = modules(tmp_path / "broken", dataclasses="1 / 0")
    assert output_of(ONCE, shop, flags=flags.split(), PYTHONPATH=broken, PYTHONHOME="/nowhere") == "1"


@process
@thorough
@pytest.mark.parametrize("place", ["sys.path", "relative sys.path", "relative PYTHONPATH"])
def test_the_servers_prefer_the_installed_packages_that_the_program_prefers(shop, tmp_path, place):
    """As after ``pip install --target vendor`` for a Python that has other versions of the same packages."""
    (tmp_path / "vendor").symlink_to(sysconfig.get_path("platlib"))
    system = modules(tmp_path / "site-packages", rocksdict="1 / 0")
    first = {"sys.path": [str(tmp_path / "vendor")], "relative sys.path": ["vendor"]}.get(place, [])
    paths = [*first, str(Path(flaredb.__file__).parents[1]), system]
    code = f"import os, sys; sys.path += {paths}; import flaredb, hpack; os.chdir('/')\n{ONCE}"
    assert output_of(code, shop, flags=["-S"], cwd=tmp_path, PYTHONPATH="" if first else "vendor") == "1"


@process
@thorough
def test_a_named_python_may_print_before_it_serves_or_fails(shop, tmp_path, monkeypatch):
    monkeypatch.setenv("FLAREDB_PYTHON", wrapped_python(tmp_path / "python", "yes welcome | head -c 200000"))
    opened(shop).close()
    shutil.rmtree(shop / "pd")
    with pytest.raises(ConnectionError, match="cannot be started: the data in pd/ is missing"):
        opened(shop)


@process
def test_signals_to_a_service_its_descriptors_and_its_clock(shop):
    reading, writing = os.pipe()
    os.set_inheritable(writing, True)
    with opened(shop) as db, open(reading, "rb") as pipe:
        os.close(writing)
        assert pipe.read() == b"", "the servers have not kept it"
        (servers,) = servers_of(shop)
        for name in ("TERM", "INT", "QUIT", "HUP", "USR1", "USR2", "TERM"):
            os.kill(servers, getattr(signal, f"SIG{name}"))
            db.increment(b"n")
        assert not wait_until(lambda: db.increment(b"n") and servers_of(shop) != [servers], 1)
        for file in (shop / "certs").glob("*.crt"):
            (facts,) = read_facts(file)
            assert (facts.valid_from, facts.valid_until.year) == (datetime(1970, 1, 1, tzinfo=UTC), 9999)
    assert no_servers(shop)


@process
@thorough
def test_servers_that_were_asked_to_end_leave_other_users_new_ones(shop):
    with opened(shop) as db:
        (servers,) = servers_of(shop)
        os.kill(servers, signal.SIGTERM)
        assert wait_until(lambda: db.increment(b"n") and servers not in servers_of(shop), HANG_S)
        db.increment(b"n")


MANY = """
import flaredb, os, sys
from flaredb.client.directory import use
wait = use.wait
def announcing(waiting):
    next(waiting)
    os.write(1, b"waits\\n")
    yield from waiting
for _ in range(50):
    if not os.fork():
        directory = use.Directory(sys.argv[1])
        wait(announcing(directory.starting()))
        os.write(1, directory.url.encode() + b"\\n")
        sys.stdin.read()
        os._exit(0)
for _ in range(50):
    os.wait()
"""


@pytest.mark.thorough
@process
def test_fifty_programs_wait_for_one_launch(shop, tmp_path, monkeypatch):
    launches, go = tmp_path / "launches", tmp_path / "go"
    slow = f'echo >> "{launches}"; until [ -e "{go}" ]; do sleep 0.05; done'
    monkeypatch.setenv("FLAREDB_PYTHON", wrapped_python(tmp_path / "python", slow))
    with running("-c", MANY, shop) as programs:
        try:
            assert {programs.stdout.readline() for _ in range(50)} == {"waits\n"}
        finally:
            go.touch()
        assert len({programs.stdout.readline() for _ in range(50)}) == 1
        programs.stdin.close()
        assert programs.wait() == 0
    assert launches.read_text() == "\n"
    assert no_servers(shop)


@process
@thorough
def test_others_go_on_if_the_starter_is_suspended_or_killed(shop, tmp_path, monkeypatch):
    launches, go = tmp_path / "launches", tmp_path / "go"
    slow = f'echo >> "{launches}"; until [ -e "{go}" ]; do sleep 0.05; done'
    monkeypatch.setenv("FLAREDB_PYTHON", wrapped_python(tmp_path / "python", slow))
    for number in (signal.SIGSTOP, signal.SIGKILL):
        launches.write_text("")
        go.unlink(missing_ok=True)
        with running("-c", USER, shop) as starter:
            assert wait_until(launches.read_text, HANG_S)
            directory = Directory(str(shop))
            next(waiting := directory.starting())
            os.killpg(starter.pid, number)
            go.touch()
            use.wait(waiting)
            assert launches.read_text() == "\n"
        use.wait(directory.closing())


INTERRUPTED = """
import flaredb, os, signal, sys
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    flaredb.open(sys.argv[1])
except KeyboardInterrupt as error:
    kept = error
    print("interrupted")
input()
"""


@process
def test_ctrl_c_ends_an_open_at_once_and_leaves_nothing(shop, tmp_path, monkeypatch):
    began, go = tmp_path / "began", tmp_path / "go"
    slow = f'echo > "{began}"; until [ -e "{go}" ]; do sleep 0.05; done'
    monkeypatch.setenv("FLAREDB_PYTHON", wrapped_python(tmp_path / "python", slow))
    with running("-c", INTERRUPTED, shop) as user:
        try:
            assert wait_until(began.exists, HANG_S)
            os.killpg(user.pid, signal.SIGINT)
            assert user.stdout.readline() == "interrupted\n"
        finally:
            go.touch()
        assert wait_until(lambda: not Directory(str(shop)).locks.has_servers(), HANG_S)


@process
@thorough
def test_a_first_start_that_is_given_up_at_any_step_leaves_a_database(tmp_path):
    for number, sign in enumerate(["pd", "certs/ca.crt", "pd/CURRENT", "store/VERSION", "store/CURRENT", "store/OPT*"]):
        shop = tmp_path / str(number)
        directory = Directory(str(shop))
        for _ in directory.starting():
            if any(shop.glob(sign)):
                break
        directory.abandon()
        with opened(shop) as db:
            assert db.increment(b"n") == 1


@pytest.mark.thorough
def test_an_interruption_at_any_line_leaves_no_lock(shop, monkeypatch):
    monkeypatch.setattr(posix, "posix_spawnp", lambda *_, **__: 0)
    lines_left = 0

    def interrupt(frame, event, _argument):
        nonlocal lines_left
        if event == "line" and "client/directory" in frame.f_code.co_filename and not _is_finalizer(frame):
            lines_left -= 1
            if lines_left == 0:
                raise KeyboardInterrupt
        return interrupt

    former, observer = sys.gettrace(), Directory(str(shop)).locks
    for lines in itertools.count(1):
        lines_left, directory = lines, Directory(str(shop))
        waiting = directory.starting()
        sys.settrace(interrupt)
        try:
            with contextlib.suppress(KeyboardInterrupt):
                next(waiting)
        finally:
            sys.settrace(former)
        waiting.close()
        directory.abandon()
        assert not observer.has_users()
        assert not observer.has_servers()
        if lines_left > 0:
            break
    assert lines > 100


def _is_finalizer(frame):
    return frame is not None and (frame.f_code.co_name == "__del__" or _is_finalizer(frame.f_back))


def test_no_lock_but_the_share_is_held_where_a_handler_can_run(shop, monkeypatch):
    """A handler or finalizer that opens the directory would wait for such a lock for ever."""
    monkeypatch.setenv("FLAREDB_PYTHON", "sleep")
    spawned = []
    monkeypatch.setattr(posix, "posix_spawnp", lambda *_, **__: spawned.append(True) or 0)
    directory, seen = Directory(str(shop)), set()
    directory.locks.open("servers.lock").close()

    def interrupt(frame, _event, _argument):
        if "flaredb" in frame.f_code.co_filename:
            for name, kind in (("users.lock", fcntl.LOCK_SH), ("servers.lock", fcntl.LOCK_EX)):
                with open(shop / "run" / name) as file:
                    if not (spawned and name == "servers.lock"):
                        fcntl.flock(file, kind | fcntl.LOCK_NB)
            seen.add(frame.f_code.co_name)
        return interrupt

    former = sys.gettrace()
    sys.settrace(interrupt)
    try:
        next(waiting := directory.starting())
        waiting.close()
        spawned.clear()
        use.wait(directory.closing())
        directory.locks.has_users()
    finally:
        sys.settrace(former)
    assert {"_launching", "has_users", "has_servers"} <= seen


PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
    "freezegun": "import freezegun; freezegun.freeze_time('1999-01-01').start()",
    "time_machine": "import time_machine; time_machine.travel('2099-01-01', tick=False).start()",
}

FAILS_IN_TIME = """
import flaredb, os, sys
from flaredb.client.directory import use
directory = use.Directory(sys.argv[1])
use.START_S = 0.05
with directory.locks.trying("servers.lock"):
    try:
        flaredb.open(sys.argv[1])
    except flaredb.errors.ConnectionError as error:
        print("not ready" in str(error))
use.START_S = 120
"""

RESTART = """
import flaredb, sys, time
from tests.local.directories import kill_servers, servers_of
with flaredb.open(sys.argv[1]):
    kill_servers(sys.argv[1])
    while directory.locks.has_servers():
        time.sleep(0.01)
    with flaredb.open(sys.argv[1]):
        print(len(servers_of(sys.argv[1])))
print(directory.locks.has_servers())
"""


@process
@thorough
@pytest.mark.parametrize("package", PATCHES)
def test_with_patched_threads_and_time(shop, package):
    if not importlib.util.find_spec(package):
        pytest.skip(f"needs {package}")
    said = output_of(f"{PATCHES[package]}\n{FAILS_IN_TIME}\n{RESTART}", shop, cwd=Path(__file__).parents[2])
    assert said.split() == ["True", "1", "False"]


IN_HANDLERS = """
import flaredb, gc, signal, sys, time
def use(*_):
    with flaredb.open(sys.argv[1]) as db:
        counts.append(bool(db._directory.locks.address()))
class Finalized:
    __del__ = use
counts = []
signal.signal(signal.SIGALRM, use)
for delay_s in (0.001, 0.02, 0.2):  # within the other open
    before = len(counts)
    signal.setitimer(signal.ITIMER_REAL, delay_s)
    use()
    while len(counts) < before + 2:
        time.sleep(0.01)
cycle = Finalized()
cycle.itself = cycle
del cycle
gc.collect()
print(sum(counts))
"""


@process
@thorough
@pytest.mark.parametrize("package", ["signal", "gevent", "eventlet"])
def test_in_a_signal_handler_and_a_finalizer(shop, package):
    if not importlib.util.find_spec(package):
        pytest.skip(f"needs {package}")
    said = output_of(f"{PATCHES.get(package, '')}\n{ONCE}\n{IN_HANDLERS}", shop)
    assert said.split("\n") == ["1", "7"]
    assert no_servers(shop)


def test_a_descriptor_whose_number_was_given_away_is_left_alone(tmp_path):
    for other in ("other", "lock"):
        descriptor = Descriptor.open(tmp_path / "lock", os.O_RDWR | os.O_CREAT)
        number = descriptor.fileno()
        with (tmp_path / other).open("w") as file:
            os.dup2(file.fileno(), number)
        assert not descriptor.is_open()
        descriptor.close()
        os.close(number)  # it would fail if that had happened


DAEMON = """
import os, sys, time
from flaredb.client.directory.use import Directory, wait
directory = Directory(sys.argv[1])
wait(directory.starting())
os.closerange(3, 1024)
files = [os.open(os.devnull, os.O_WRONLY) for _ in range(8)]
while directory.locks.address():
    time.sleep(0.01)
wait(directory.starting())
print(directory.locks.has_users(), bool(directory.locks.address()))
wait(directory.closing())
print(sum(os.write(fd, b"x") for fd in files))
"""


@process
@thorough
def test_a_daemon_that_closes_all_descriptors_goes_on(shop):
    assert output_of(DAEMON, shop).split() == ["True", "True", "8"]


@process
@thorough
def test_a_program_without_standard_streams(shop):
    output_of(f"import os, sys; os.closerange(0, 3); sys.stdout = sys.stderr = None\n{ONCE}", shop)
    with opened(shop) as db:
        assert db.get(b"n") == b"1"


ADOPTING = """
import ctypes, flaredb, os, sys
assert ctypes.CDLL(None).prctl(36, 1, 0, 0, 0) == 0  # PR_SET_CHILD_SUBREAPER: orphans come here, as to process 1
flaredb.open(sys.argv[1]).close()
try:
    print(os.waitpid(-1, os.WNOHANG))
except ChildProcessError:
    print("no child")
"""


@process
def test_process_1_is_left_no_zombie(shop):
    assert output_of(ADOPTING, shop) == "no child"


def test_servers_that_end_during_the_look_for_users_are_no_user(tmp_path, monkeypatch):
    locks = Locks(tmp_path)
    is_free = locks._is_free

    def look_and_end_servers(*arguments):
        with held:
            return is_free(*arguments)

    with locks.open(USERS) as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        monkeypatch.setattr(locks, "_is_free", look_and_end_servers)
        assert not locks.has_users()


@process
@thorough
@pytest.mark.parametrize("offset", ["-2d", "+3650d"])
def test_a_program_whose_clock_is_far_from_that_of_the_start(shop, offset):
    library = next(Path("/usr").glob("lib*/*/faketime/libfaketimeMT.so.1"), None) or pytest.skip("needs libfaketime")
    faked = {"LD_PRELOAD": str(library), "FAKETIME": offset, **REAL_DURATIONS}
    with opened(shop):
        assert output_of(ONCE, shop, FAKETIME_DISABLE_SHM="1", NO_FAKE_STAT="1", **faked) == "1"
