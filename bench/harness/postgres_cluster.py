"""A PostgreSQL on this machine, to measure against: a primary, and two standbys of which one must sync each commit.

Like a majority of three stores, that puts every commit on two disks. All other settings are PostgreSQL's defaults.
"""

import os
import secrets
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.harness.demo import await_true

from flaredb.local.ports import HOST, PortPicker

DEBIAN = Path("/usr/lib/postgresql")
PROGRAMS = ("postgres", "initdb", "pg_basebackup", "pg_ctl", "psql")
STANDBYS = 2
STEP_SECONDS_MAX = 120


def postgres_directory(named: Path | None = None) -> Path | None:
    """Where the server's programs are; None: nowhere. If a directory is ``named``, no other is tried."""
    candidates = [named.resolve()] if named else _usual_directories()
    return next((each for each in candidates if all(os.access(each / name, os.X_OK) for name in PROGRAMS)), None)


def _usual_directories() -> Iterator[Path]:
    if server := shutil.which("postgres"):
        yield Path(server).resolve().parent
    if config := shutil.which("pg_config"):
        asked = subprocess.run([config, "--bindir"], capture_output=True, text=True, timeout=STEP_SECONDS_MAX)
        if asked.returncode == 0:
            yield Path(asked.stdout.strip())
    yield from sorted(DEBIAN.glob("[1-9][0-9]/bin"), reverse=True)


class _Installation:
    """Runs PostgreSQL's programs in ``home``. They refuse to run as root."""

    def __init__(self, programs: Path, home: Path, password: str) -> None:
        self._programs = programs
        self._home = home
        self._user = "nobody" if os.geteuid() == 0 else None
        self._environment = without_postgres_variables() | {"PGHOST": HOST, "PGUSER": "bench", "PGPASSWORD": password}
        (home / "password").write_text(password)
        if self._user:
            for path in (home, home / "password"):
                shutil.chown(path, self._user)

    def run(self, program: str, *arguments: str, check: bool = True) -> str:
        done = subprocess.run(
            [self._programs / program, *arguments],
            cwd=self._home,
            user=self._user,
            env=self._environment,
            capture_output=True,
            text=True,
            timeout=STEP_SECONDS_MAX,
        )
        if check and done.returncode:
            logs = "".join(log.read_text()[-2000:] for log in self._home.glob("*.log"))
            raise SystemExit(f"{program} has failed: {done.stderr}{logs}")
        return done.stdout.strip()

    @contextmanager
    def serving(self, name: str, port: int) -> Iterator[None]:
        with (self._home / name / "postgresql.conf").open("a") as settings:
            settings.write(f"listen_addresses = '{HOST}'\nport = {port}\nunix_socket_directories = ''\n")
            settings.write("synchronous_standby_names = 'ANY 1 (*)'\n")
        try:
            self.run("pg_ctl", "start", f"--pgdata={name}", f"--log={name}.log")
            yield
        finally:
            self.run("pg_ctl", "stop", f"--pgdata={name}", "--mode=immediate", check=False)


def without_postgres_variables() -> dict[str, str]:
    """The environment without PGHOSTADDR, PGOPTIONS and the like, which could name another server or setting."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PG")}


@contextmanager
def postgres_cluster(programs: Path) -> Iterator[tuple[str, str]]:
    """Yields the primary's URL and its version, and leaves nothing behind. Errors: SystemExit."""
    with tempfile.TemporaryDirectory(prefix="flaredb-bench-") as home, ExitStack() as servers:
        password, ports = secrets.token_hex(), PortPicker()
        postgres, port = _Installation(programs, Path(home), password), ports.pick()
        access = ("--username=bench", "--auth=scram-sha-256", "--pwfile=password")
        postgres.run("initdb", "--pgdata=primary", "--encoding=UTF8", "--no-locale", *access)
        servers.enter_context(postgres.serving("primary", port))
        for name in (f"standby-{number}" for number in range(STANDBYS)):
            postgres.run("pg_basebackup", f"--pgdata={name}", f"--port={port}", "--write-recovery-conf", "-c", "fast")
            servers.enter_context(postgres.serving(name, ports.pick()))

        def query(text: str) -> str:
            return postgres.run("psql", f"--port={port}", "--dbname=postgres", "-XAt", f"--command={text}")

        in_quorum = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        await_true(lambda: int(query(in_quorum)) == STANDBYS, STEP_SECONDS_MAX, "both standbys follow the primary")
        yield f"postgresql://bench:{password}@{HOST}:{port}/postgres", query("SHOW server_version")
