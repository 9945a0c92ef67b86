"""For tests of database directories: programs that use one, and the processes that serve it."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import flaredb
from flaredb.local.waiting import wait_until
from tests.patience import HANG_S


def servers_of(directory):
    """Ids of the processes that serve a directory: they work in it."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if os.readlink(process / "cwd") == str(directory):
                found.append(int(process.name))
    return found


def kill_servers(directory):
    (pid,) = servers_of(directory)
    os.kill(pid, signal.SIGKILL)
    assert wait_until(lambda: pid not in servers_of(directory), HANG_S)


@contextlib.contextmanager
def running(*arguments):
    """A Python program in a process group of its own, as in a terminal."""
    pipe = subprocess.PIPE
    command = [sys.executable, "-u", *map(str, arguments)]
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, process_group=0) as process:
        try:
            yield process
        finally:
            process.kill()


USER = """
import flaredb, sys
db = flaredb.open(sys.argv[1], timeout=int([*sys.argv, 120][2]))
for _ in sys.stdin:
    try:
        print(db.increment(b"n"))
    except flaredb.errors.ClientError as error:
        print(type(error).__name__, error)
db.close()
"""


def opened(path):
    return flaredb.open(path, timeout=HANG_S)


def ask(user):
    """The next line of a program that answers each line of its input."""
    print(file=user.stdin, flush=True)
    return user.stdout.readline().strip()


def no_servers(directory):
    return wait_until(lambda: not servers_of(directory), HANG_S)


def output_of(code, *arguments, before=(), flags=(), cwd=None, **variables):
    """Run a program that must end well."""
    command = [*before, sys.executable, *flags, "-c", code, *map(str, arguments)]
    environment = {**os.environ, **variables}
    done = subprocess.run(command, capture_output=True, text=True, timeout=HANG_S, cwd=cwd, env=environment)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def wrapped_python(path, shell_lines):
    """Write a script for FLAREDB_PYTHON that runs ``shell_lines`` first."""
    path.write_text(f'#!/bin/sh\n{shell_lines}\nexec "{sys.executable}" "$@"\n')
    path.chmod(0o700)
    return str(path)


def hook_servers(tmp_path, monkeypatch, source):
    """Servers that start from now on run ``source`` first."""
    (tmp_path / "sitecustomize.py").write_text(source)
    python = wrapped_python(tmp_path / "python", f'export PYTHONPATH="{tmp_path}:$PYTHONPATH"')
    monkeypatch.setenv("FLAREDB_PYTHON", python)
