"""The program that serves a database directory: PD and one store in one process, until the last user has gone.

client/directory/launch.py starts it. All its paths are relative to the directory, so it never writes into
another one that takes the name. See docs/design/deploy.md#directories.
"""

import contextlib
import errno
import fcntl
import gc
import os
import signal
import sys
from pathlib import Path
from typing import NoReturn

from flaredb.client.directory import layout
from flaredb.client.directory.launch import BUSY
from flaredb.client.directory.locks import SERVERS, Locks, without_locks
from flaredb.engine.ballast import make_room_to_start
from flaredb.engine.base import EngineError
from flaredb.local.directory_lifetime import STOP_S, Lifetime, end, open_log
from flaredb.local.renewal import renewing_certificates
from flaredb.local.waiting import wait_until
from flaredb.model.errors import ConfigError, FlareDBError
from flaredb.model.exits import EXIT_STATE_CORRUPT
from flaredb.wire.records import StateCorrupted

HERE = Path()
PARTS = (Path(layout.PD), Path(layout.STORE))
LOCK_FD = 0
"""The lock SERVERS, if the starter has taken it."""

PROBE_S = 0.2
"""Users hold the servers' lock for a moment to see whether it is free."""

RELEASE_S = 2.0
"""A process that ends releases its locks one after the other."""

LOG_BYTES_MAX = 1 << 20
"""A longer log is set aside at the next start, in place of the one before."""


def main() -> NoReturn:
    """Serve the working directory, and end the process."""
    _drop_inheritance()
    locks = Locks(HERE)
    lifetime = Lifetime(locks)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    certificates: tuple[str, ...] = ()
    try:
        _take_servers_lock(locks)
        lifetime.begin()
        _check_whole()
        _check_mount()
        for part in PARTS:
            _lock_data(locks, part)
            make_room_to_start(part)
        _rotate_log()
        gc.disable()
        import flaredb.pd_member.member  # noqa: F401  # after it, the starter has loaded its client, and a core is free

        with renewing_certificates():
            from flaredb.local.lone_node import CERTIFICATES, serve

        certificates = (CERTIFICATES.node.cert, CERTIFICATES.node.key, *layout.client_files(HERE).values())
        gc.freeze()
        gc.enable()
        status = serve(lifetime)
    except (FlareDBError, EngineError, StateCorrupted, OSError) as error:
        end(1, _explained(error) if all(map(os.path.exists, certificates)) else BUSY)  # the next start makes new ones
    end(status)


def _drop_inheritance() -> None:
    os.umask(0o077)
    for name in ("/proc/self/fd", "/dev/fd"):
        with contextlib.suppress(OSError):
            for fd in map(int, os.listdir(name)):
                with contextlib.suppress(OSError):
                    if fd > 2 and os.get_inheritable(fd):  # whatever Python has opened itself is not
                        os.close(fd)
            break
    os.environ["PYTHONPATH"] = os.pathsep.join(sys.path)  # for PD's backup worker
    with contextlib.suppress(OSError):
        Path("/proc/self/comm").write_text("flaredb servers", encoding="utf-8")


def _take_servers_lock(locks: Locks) -> None:
    with locks.open(SERVERS) as file:
        if not os.path.samestat(os.fstat(LOCK_FD), file.stat):
            os.dup2(file.fileno(), LOCK_FD)
    os.set_inheritable(LOCK_FD, False)
    if not wait_until(lambda: bool(locks.take(LOCK_FD, fcntl.LOCK_EX)), PROBE_S):
        end(1, BUSY)


def _rotate_log() -> None:
    if os.fstat(2).st_size > LOG_BYTES_MAX:
        with contextlib.suppress(OSError):
            os.replace(layout.LOG, f"{layout.LOG}.1")
    open_log()


def _check_whole() -> None:
    """Errors: FlareDBError if a part is missing, in whose place a server would begin an empty one."""
    marker = layout.read_marker(HERE)
    if marker.cluster:
        raise FlareDBError("the database has grown into a cluster: open it again")
    for part in PARTS:
        if marker.has_served and not (part / "CURRENT").exists():
            other_way = f", or {layout.salvage_advice(Path.cwd())}" if os.path.isdir(layout.STORE) else ""
            raise FlareDBError(
                f"the data in {part}/ is missing: put it back, or restore a backup into a new directory{other_way}"
            )


def _check_mount() -> None:
    """Errors: ConfigError on NFS whose locks stay on this machine, so that another could start servers too."""
    try:
        mounts = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return
    if option := local_locking(mounts, HERE.stat().st_dev):
        raise without_locks(Path.cwd(), f"NFS is mounted with {option}")


def local_locking(mounts: str, device: int) -> str:
    """The option in ``mounts``, see proc_pid_mountinfo(5), by which NFS on ``device`` shares no locks; "" if none."""
    for fields in map(str.split, mounts.splitlines()):
        if fields[2] == f"{os.major(device)}:{os.minor(device)}" and fields[-3].startswith("nfs"):
            return max({"nolock", "local_lock=all", "local_lock=flock"} & {*fields[-1].split(",")}, default="")
    return ""


def _lock_data(locks: Locks, part: Path) -> None:
    """Keep other servers out even if all files of locks were removed: nobody can remove a directory and keep its data.

    Errors: FlareDBError if the data is in use. A server that was started by hand holds only the engine's lock.
    """
    part.mkdir(exist_ok=True)
    fd = os.open(part, os.O_RDONLY)
    is_mine = True
    with contextlib.suppress(ConfigError):  # some file systems lock only files
        is_mine = wait_until(lambda: bool(locks.take(fd, fcntl.LOCK_EX)), STOP_S)
    if not (is_mine and wait_until(lambda: _is_engine_free(part), RELEASE_S)):
        raise FlareDBError(
            f"another process uses {part}/. If files in {layout.RUN}/ were removed, close the database in all "
            "programs, and open it again"
        )


def _is_engine_free(part: Path) -> bool:
    with contextlib.suppress(FileNotFoundError), (part / "LOCK").open("r+b") as file:
        try:
            fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            return False
    return True


def _explained(error: Exception) -> str:
    """The error in one line, with the cure if a file is damaged or cannot be written."""
    text = " ".join(str(error).split())
    if getattr(error, "exit_status", 0) == EXIT_STATE_CORRUPT:
        return f"{text}; {layout.salvage_advice(Path.cwd())}"
    for refusal in (errno.EACCES, errno.EPERM, errno.EROFS):
        if os.strerror(refusal) in text:
            return str(layout.unusable(Path.cwd(), OSError(refusal, text)))
    return text
