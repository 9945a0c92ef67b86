"""The format pgcsv through the COPY of a real PostgreSQL server, in both directions."""
# ruff: noqa: F811

import enum
import glob
import os
import shutil
import subprocess
import tempfile
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import pytest

from tests.cli.rig import run
from tests.cli.test_table import db, done  # noqa: F401
from tests.cli.test_table_exchange import TEXTS
from tests.cli.test_table_parquet import CLASSES, Part

pytestmark = pytest.mark.process

INDIA = timezone(timedelta(minutes=330))
DURATIONS = [timedelta(days, seconds) for days in (0, 1, -1, 400, -400) for seconds in (0, 7_200, -7_200, 0.000001)]
MOMENTS = [datetime(2024, 7, 1, 2, 3, 4, 5, INDIA), datetime(1800, 1, 1, tzinfo=UTC)]


class Level(enum.IntEnum):
    LOW = 1


COLUMNS = [
    (str, "text", [*filter(None, TEXTS), "", "NA", "é😀", "{a}", "\\"]),
    (int, "numeric", [0, -1, 2**63, -(10**30)]),
    (float, "float8", [0.1, -1e300, 5e-324, 1e16]),
    (bool, "boolean", [True, False]),
    (bytes, "bytea", [b"", b"\\x00", b"\x01,\n"]),
    (Decimal, "numeric", [Decimal("1.50"), Decimal("-1e-9"), Decimal("1e30"), Decimal(100) / 3]),
    (UUID, "uuid", [UUID(int=2**127)]),
    (date, "date", [date.min, date.max]),
    (datetime, "timestamp", [datetime.min, datetime.max]),
    (datetime, "timestamptz", MOMENTS),
    (Level, "int", [Level.LOW]),
    (time, "time", [time(), time.max]),
    (time, "timetz", [time(1, tzinfo=UTC), time(2, 3, tzinfo=INDIA), time(3, tzinfo=timezone(timedelta(hours=-5)))]),
    (timedelta, "interval", [*DURATIONS, timedelta(99_999_999, 86_399, 999_999), timedelta(-99_999_999, 1, 1)]),
    (Part, "jsonb", [Part('a"\n', date.min)]),
    (dict[str, float], "json", [{}, {"a": 0.1}]),
    (Any, "jsonb", ["", "12", 12, [None], {"a": "b"}, True]),
]
ARRAYS = COLUMNS[:11]
LISTS = [(list[kind], "jsonb", [[], values]) for kind, _, values in COLUMNS]


@pytest.fixture(scope="module")
def psql():
    """Runs SQL on a server of its own, which listens only on a socket in its temporary folder."""
    found = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None)
    if found is None:
        pytest.skip("PostgreSQL's server is not installed")
    programs, user = (
        os.path.dirname(os.path.realpath(found)),
        "nobody" if os.geteuid() == 0 else None,
    )  # it refuses root
    environment = {"PATH": os.environ["PATH"], "PGCLIENTENCODING": "UTF8"}
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:  # that user cannot enter the folder of the tests
        if user:
            shutil.chown(folder, user)

        def call(program, *words, given=b""):
            command = [f"{programs}/{program}", *words]
            ran = subprocess.run(
                command, input=given, capture_output=True, user=user, cwd=folder, env=environment, timeout=300
            )
            assert not ran.returncode, ran.stderr.decode()
            return ran.stdout

        def sql(*statements, given=b""):
            words = (word for each in statements for word in ("-c", each))
            return call(
                "psql", "-XqtA", "-v", "ON_ERROR_STOP=1", "-h", folder, "-U", "test", "postgres", *words, given=given
            )

        call("initdb", "-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--locale=C", "--no-sync")
        try:
            call("pg_ctl", "start", "-D", "data", "-l", "log", "-t", "240", "-o", f"-h '' -k {folder} -F")
            yield sql
        finally:
            call("pg_ctl", "stop", "-D", "data", "-m", "immediate")


def filled(db, columns, name="dataclass"):
    kind = CLASSES[name]({"id": int} | {f"c{at}": each[0] | None for at, each in enumerate(columns)})
    rows = [{f"c{at}": [*each[2], None][min(n, len(each[2]))] for at, each in enumerate(columns)} for n in range(25)]
    (table := db.table("it", kind, key="id")).put_many(records := [kind(id=n, **row) for n, row in enumerate(rows)])
    return table, records


def copy_in(psql, columns, file):
    done("export", "it", file, "--format", "pgcsv")
    declared = ", ".join(f"c{at} {each[1]}" for at, each in enumerate(columns))
    create = f"drop table if exists it; create table it (id int, {declared})"
    psql(create, "copy it from stdin (format csv, header match)", given=file.read_bytes())


@pytest.mark.parametrize("name", CLASSES)
@pytest.mark.parametrize("setting", ["timezone = 'UTC'", "timezone = 'Europe/Berlin'", "intervalstyle = 'iso_8601'"])
def test_every_type_comes_back(db, psql, tmp_path, name, setting):
    (table, records), file = filled(db, COLUMNS + LISTS, name), tmp_path / "it.csv"
    copy_in(psql, COLUMNS + LISTS, file)
    file.write_bytes(psql(f"set {setting}", "copy it to stdout csv header"))
    table.delete_range(everything=True)
    done("import", "it", file, "--format", "pgcsv")
    assert list(table.scan()) == records


@pytest.mark.parametrize("name", CLASSES)
def test_intervals_have_the_same_length_for_postgresql(db, psql, tmp_path, name):
    filled(db, columns := [(timedelta, "interval", DURATIONS)], name)
    copy_in(psql, columns, tmp_path / "it.csv")
    seconds = psql("select extract(epoch from c0) from it where c0 is not null order by id").split()
    assert list(map(float, seconds)) == [each.total_seconds() for each in DURATIONS]


def test_arrays_are_read_as_lists(db, psql, tmp_path):
    file = tmp_path / "it.csv"
    filled(db, ARRAYS)[0].build_indexes()
    copy_in(psql, ARRAYS, file)
    done("drop", "it", "--yes")
    kind = CLASSES["dataclass"]({"id": int} | {f"c{at}": list[each[0] | None] for at, each in enumerate(ARRAYS)})
    (table := db.table("it", kind, key="id")).build_indexes()
    arrays = [f"array_agg(c{at} order by id) filter (where id <= {len(each[2])})" for at, each in enumerate(ARRAYS)]
    for form in ("{} c{}", "to_json({}) c{}"):
        selected = ", ".join(form.format(each, at) for at, each in enumerate(arrays))
        file.write_bytes(psql(f"copy (select 1 id, {selected} from it) to stdout csv header"))
        done("import", "it", file, "--format", "pgcsv")
        assert table.get(1) == kind(1, *([*each[2], None] for each in ARRAYS))
        table.delete(1)


def test_months_are_refused(db, psql, tmp_path):
    filled(db, [(timedelta, "interval", [])])
    (file := tmp_path / "it.csv").write_bytes(
        psql("copy (select 1 id, interval '1 mon 2 days' c0) to stdout csv header")
    )
    assert "no fixed length" in run("table", "import", "it", str(file), "--format", "pgcsv").err


def test_a_year_in_the_form_of_pydantic_is_not_taken_for_365_days_in_silence(db, psql, tmp_path):
    filled(db, [(timedelta, "interval", [])])
    query = "copy (select 1 id, interval '1 year' c0) to stdout csv header"
    (file := tmp_path / "it.csv").write_bytes(psql("set intervalstyle = 'iso_8601'", query))
    assert "365 days" in run("table", "import", "it", str(file), "--format", "pgcsv").err
