"""Servers as forks of one process: they start, end and are told of as executed ones are."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import ClassVar

import pytest

from flaredb.local import fork_client as forked
from flaredb.local.fork_client import UNKNOWN_STATUS, ForkedProcess, ForkServerClient
from flaredb.local.processes import Child, ChildFailed, Processes
from flaredb.local.waiting import wait_until
from flaredb.support.parent import REQUEST_BYTES_MAX
from tests.patience import HANG_S
from tests.ports import pd_port

pytestmark = pytest.mark.process


def add_pd(processes: Processes, directory: Path, name: str = "pd") -> Child:
    address = f"http://127.0.0.1:{pd_port()}"
    return processes.add_flaredb(name, ["pd", "--client-urls", address, "--data-dir", str(directory / name)])


def fork_server_of(child: Child) -> int:
    return int(Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[1])


def test_servers_are_forks_with_names_and_logs_of_their_own(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        first, second = add_pd(processes, tmp_path, "pd-1"), add_pd(processes, tmp_path, "pd-2")
        for child in (first, second):
            child.start()
        addresses = []
        for child in (first, second):
            facts = child.wait_ready(60)
            addresses.append(facts["address"])
            assert facts["pid"] == child.pid
            assert Path(f"/proc/{child.pid}/comm").read_text() == f"flaredb {child.name}\n"
            assert os.getpgid(child.pid) == child.pid
        fork_server = fork_server_of(first)
        assert fork_server == fork_server_of(second) != os.getpid()
        assert len(list(Path(f"/proc/{fork_server}/task").iterdir())) == 1
        logs = (first.log_path, second.log_path)
        # A server's log is written by a thread of its own, and the last line follows the ready file.
        assert wait_until(lambda: all(a in log.read_text() for a, log in zip(addresses, logs, strict=True)), HANG_S)
        told = [log.read_text() for log in logs]
    assert [address in log for log in told for address in addresses] == [True, False, False, True]
    assert (first.exit_code, second.exit_code) == (0, 0)
    assert not Path(f"/proc/{fork_server}").exists()


def test_forks_find_what_a_server_needs_imported() -> None:
    program = (
        "import sys, flaredb.local.fork_server as it; it._import_servers(); before = set(sys.modules);"
        "import flaredb.server.store.node, flaredb.server.pd.node;"
        "from flaredb.server.kept_code import LIBRARIES; print(*{*LIBRARIES, *sys.modules} - before)"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=HANG_S, check=True)
    assert done.stdout.split() == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.usefixtures("any_fork_server")
def test_a_signal_right_after_the_fork_ends_the_server(tmp_path: Path, number: signal.Signals) -> None:
    with Processes(tmp_path) as processes:
        children = [add_pd(processes, tmp_path, f"pd-{place}") for place in range(12)]
        for child in children:
            child.start()
            child.send(number)
        assert wait_until(lambda: not any(child.is_running() for child in children), HANG_S)


def test_a_stop_does_not_wait_for_the_first_fork(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        child = add_pd(processes, tmp_path)
        child.start()
        assert processes._fork_server is not None
        os.kill(processes._fork_server.pid, signal.SIGSTOP)
        processes.clear()
        assert (child.pid, child.is_running()) == (0, False)
        again = add_pd(processes, tmp_path)
        again.start()
        again.wait_ready(60)


@pytest.mark.usefixtures("any_fork_server")
def test_a_killed_server_is_told_and_starts_again(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        child = add_pd(processes, tmp_path)
        child.start()
        before = child.wait_ready(60)["pid"]
        child.kill()
        assert (child.is_running(), child.exit_code) == (False, -signal.SIGKILL)
        assert "signal 9 (Killed)" in child.describe_end()
        child.start()
        assert child.wait_ready(60)["pid"] != before


@pytest.mark.usefixtures("any_fork_server")
def test_a_server_that_cannot_start_shows_its_last_lines(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        child = processes.add_flaredb("store-1", ["server", "--config", str(tmp_path / "nowhere.toml")])
        child.start()
        with pytest.raises(ChildFailed, match=r"store-1 ended with exit code 2(?s:.*)nowhere\.toml"):
            child.wait_ready(60)


def test_variables_of_its_own_need_an_execution(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        child = add_pd(processes, tmp_path)
        child.environment["LD_PRELOAD"] = ""
        child.start()
        child.wait_ready(60)
        assert fork_server_of(child) == os.getpid()


def test_without_its_fork_server_a_server_is_executed(tmp_path: Path) -> None:
    with Processes(tmp_path) as processes:
        first, second = add_pd(processes, tmp_path, "pd-1"), add_pd(processes, tmp_path, "pd-2")
        first.start()
        first.wait_ready(60)
        fork_server = fork_server_of(first)
        os.kill(fork_server, signal.SIGKILL)
        assert wait_until(lambda: first.exit_code is not None, HANG_S)
        second.start()
        second.wait_ready(60)
        assert fork_server_of(second) == os.getpid()


@contextmanager
def fork_server_at(directory: Path) -> Iterator[tuple[ForkServerClient, Path]]:
    read_fd, write_fd = os.pipe()
    log_path = directory / "log"
    try:
        with log_path.open("ab") as log:
            fork_server = ForkServerClient([read_fd], log)
        yield fork_server, log_path
        fork_server.close()
    finally:
        os.close(read_fd)
        os.close(write_fd)


def run(fork_server: ForkServerClient, log_path: Path, *arguments: str, **environment: str) -> ForkedProcess:
    with log_path.open("ab") as log:
        return fork_server.launch("toy", arguments, {"PATH": os.environ["PATH"], **environment}, log)


def test_exit_status_environment_and_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "here").mkdir()
    (tmp_path / "here" / "slip.toml").write_text("[raftstor]\n")
    with fork_server_at(tmp_path) as (fork_server, log_path):
        monkeypatch.chdir(tmp_path / "here")
        assert run(fork_server, log_path, "--version").wait() == 0
        assert run(fork_server, log_path, "config", "check", "slip.toml").wait() == 2
        assert run(fork_server, log_path, "kv", "get", "a", FLAREDB_URL="no-scheme://x").wait() == 2
    told = log_path.read_text()
    assert "unknown configuration key raftstor" in told
    assert "no-scheme" in told


def test_a_request_that_is_too_long_is_refused_here(tmp_path: Path) -> None:
    with fork_server_at(tmp_path) as (fork_server, log_path):
        with pytest.raises(OSError, match="are more than"):
            run(fork_server, log_path, "--version", LONG="x" * REQUEST_BYTES_MAX)
        assert run(fork_server, log_path, "--version").wait() == 0


def test_nothing_is_waited_for_once_the_fork_server_is_gone(tmp_path: Path) -> None:
    with fork_server_at(tmp_path) as (fork_server, log_path):
        server = run(fork_server, log_path, "--version")
        assert server.wait() == 0
        os.kill(fork_server.pid, signal.SIGKILL)
        assert wait_until(lambda: fork_server.is_gone(), HANG_S)
        with pytest.raises(OSError, match=r"pipe|reset|connected"):
            run(fork_server, log_path, "--version")
        lost = ForkedProcess(fork_server, 99)
        assert (lost.pid, lost.poll(), lost.wait()) == (0, UNKNOWN_STATUS, UNKNOWN_STATUS)
        lost.kill()


def test_a_good_end_that_is_told_late_is_a_good_end(monkeypatch: pytest.MonkeyPatch) -> None:
    class Late:
        """Its word comes between the wait for it and the look for the process."""

        pid_of = staticmethod(lambda request_id: 1)
        words: ClassVar[list[int | None]] = [None, 0]

        def status_of(self, request_id: int, timeout_s: float = 0.0) -> int | None:
            return self.words.pop(0)

    monkeypatch.setattr(forked, "_exists", lambda pid: False)
    assert ForkedProcess(Late(), 1).wait() == 0  # type: ignore[arg-type]
