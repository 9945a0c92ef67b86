"""FLAREDB_DATA and --data, and the move of raw data into the database that docs/reference/raw.md describes."""

import math
import re

import pytest

from flaredb import errors
from flaredb.cli.files import importing
from flaredb.cli.guard import guarded
from flaredb.errors import UndeterminedError
from flaredb.testing import AsyncMemoryClient
from tests.cli.rig import run
from tests.patience import HANG_S


@pytest.fixture
def db(rig):
    return rig.db


@pytest.mark.parametrize(
    ("variable", "options", "is_database"),
    [
        ("", "", True),
        ("", "--pd pd:1", True),
        ("raw", "", False),
        ("", "--data raw", False),
        ("database", "--data raw", False),
        ("raw", "--data database", True),
        ("raw", "--db pd:1", True),
        ("", "--db pd:1 --data raw", False),
    ],
)
def test_every_command_uses_the_chosen_data(variable, options, is_database, rig, db, monkeypatch):
    def kv(line):
        ran = rig.kv(*line.split(), *options.split())
        assert ran.code == 0, ran
        return ran.out

    monkeypatch.setenv("FLAREDB_DATA", variable)
    used, other = (db, rig.raw) if is_database else (rig.raw, db)
    other.put(b"a", b"other")
    watch = used.watch()
    kv("put a x")
    assert kv(f"watch --after {watch.revision} --limit 1") == "put\ta\tx\n"
    if is_database:
        watch.close()
    rig.stdin(b'{"key": "b", "value": "y", "flaredb_kind": "%b"}' % (b"txn" if is_database else b"plain"))
    for line in ("import -", "cas a x z", "increment n", "expire n 1h", "persist n", "delete n"):
        kv(line)
    assert (kv("get a"), kv("count"), kv("scan --keys-only")) == ("z\n", "2\n", "key\na\nb\n")
    assert re.findall(r'"value": "(\w+)"', kv("export - --start b")) == ["y"]
    assert (dict(used.scan()), dict(other.scan())) == ({b"a": b"z", b"b": b"y"}, {b"a": b"other"})


@pytest.mark.parametrize(
    ("variable", "options", "first"),
    [("", [], "1"), ("", ["--data", "raw"], "2"), ("raw", [], "2"), ("raw", ["--db", "pd:1"], "1")],
)
def test_a_line_of_the_shell_can_choose_again(variable, options, first, rig, db, monkeypatch):
    monkeypatch.setenv("FLAREDB_DATA", variable)
    db.put(b"k", b"1")
    rig.raw.put(b"k", b"2")
    lines = ["get k --data raw", "get k --data database", "get k"]
    ran = run("shell", *options, *(word for line in lines for word in ("-e", line)))
    assert (ran.code, ran.out.split()) == (0, ["2", "1", first])


@pytest.mark.parametrize(
    "line", ["delete --all --yes", "delete --prefix cache/ --yes", "delete --start c --yes", "export {} --force"]
)
def test_a_script_of_the_last_release_on_raw_data_destroys_nothing(line, rig, db, tmp_path, monkeypatch):
    (file := tmp_path / "nightly.jsonl").write_text("the last export")
    line = line.format(file)
    rig.raw.put(b"cache/1", b"raw")
    db.put(b"cache/2", b"database")
    for ran in (rig.kv(*line.split()), run("shell", "-e", line)):
        assert (ran.code, "--data raw" in ran.err) == (2, True)
    assert (b"cache/1" in rig.raw, b"cache/2" in db, file.read_text()) == (True, True, "the last export")
    for options in (["--db", "pd:1"], ["--data", "database"]):
        rig.done(*line.split(), *options)
        assert run("shell", *options, "-e", line).code == 0
    monkeypatch.setenv("FLAREDB_DATA", "database")
    rig.done(*line.split())


def test_only_a_delete_of_everything_needs_a_name_without_raw_data_in_its_range(rig, db):
    db.put_many({b"order/1": b"", b"tenant/1": b""})
    ran = rig.kv("delete", "--all", "--yes")
    assert (ran.code, "--db" in ran.err, "raw" in ran.err) == (2, True, False)
    rig.raw.put(b"cache/1", b"")
    rig.done("delete", "--prefix", "tenant/", "--yes")
    assert list(db) == [b"order/1"]


def test_the_option_may_stand_before_the_command(rig, db):
    rig.done("--data", "raw", "put", "k", "v")
    assert rig.raw.get(b"k") == b"v"


@pytest.mark.parametrize("line", ["kv put k v", "kv count", "shell -e stores", "bench put", "ctl why key k"])
def test_a_wrong_variable_is_refused(line, rig, monkeypatch):
    monkeypatch.setenv("FLAREDB_DATA", "db")
    ran = run(*line.split(), "--pd", "127.0.0.1:1")
    assert (ran.code, 'FLAREDB_DATA is "db": set it to database or raw' in ran.err) == (2, True)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        ("size --data raw", "only on the database"),
        ("count --cf lock", "use --data raw"),
        ("delete k --cf default", "use --data raw"),
    ],
)
def test_contradictions_are_refused(line, cause, rig):
    ran = rig.kv(*line.split())
    assert (ran.code, cause in ran.err) == (2, True)


@pytest.mark.parametrize("form", ["jsonl", "csv"])
def test_raw_data_moves_into_the_database(form, rig, db, tmp_path):
    file, locks = str(tmp_path / f"raw.{form}"), str(tmp_path / f"lock.{form}")
    pairs = {bytes([byte]) * 2: bytes([255 - byte, byte]) for byte in range(256)}
    pairs |= {b"hex:00": b"b'x'", b"key": b"value", b"empty": b"", b"taken": b"raw"}
    rig.raw.put_many(pairs)
    rig.raw.expire(b"key", 9_000)
    rig.raw.put(b"key", b"other family", cf="lock")
    db.put(b"taken", b"database")
    rig.kv("export", file, "--data", "raw")
    rig.kv("export", locks, "--data", "raw", "--cf", "lock")
    assert "1 had a value already" in rig.done("import", file, "--data", "database", "--if-absent")
    rig.done("import", locks, "--data", "database", "--into-prefix", "lock/")
    assert dict(db.scan()) == pairs | {b"taken": b"database", b"lock/key": b"other family"}
    assert (db.ttl(b"key"), db.ttl(b"empty")) == (pytest.approx(9_000, abs=HANG_S), math.inf)
    assert dict(rig.raw.scan()) == pairs


def test_an_interrupted_move_goes_on(rig, db, tmp_path, monkeypatch):
    async def fail_in_the_middle(writing, by_expiry):
        if b"050" in by_expiry[None]:
            raise UndeterminedError("no answer")
        return await put(writing, by_expiry)

    file, put = str(tmp_path / "raw.jsonl"), importing.Writing._commit
    pairs = {b"%03d" % number: b"v" for number in range(200)}
    rig.raw.put_many(pairs)
    rig.done("export", file, "--data", "raw")
    monkeypatch.setattr(importing, "BATCH_PAIRS", 10)
    with monkeypatch.context() as failing:
        failing.setattr(importing.Writing, "_commit", fail_in_the_middle)
        ran = rig.kv("import", file, "--data", "database")
    assert (ran.code, "--skip 50" in ran.err, db.get(b"050")) == (1, True, None)
    rig.done("import", file, "--data", "database", "--skip", "50")
    assert dict(db.scan()) == pairs


@pytest.mark.parametrize(("variable", "keys"), [("", "1 database key"), ("raw", "2 raw keys")])
def test_the_question_before_a_delete_names_the_data(variable, keys, rig, db, monkeypatch):
    monkeypatch.setenv("FLAREDB_DATA", variable)
    db.put(b"a", b"")
    rig.raw.put_many({b"a": b"", b"b": b""})
    rig.stdin(b"n\n", is_terminal=True)
    ran = rig.kv("delete", "--all")
    assert f"Delete every key ({keys})?" in ran.out + ran.err


@pytest.mark.parametrize("words", [[], ["kv"], ["shell"], ["table"]])
def test_the_introduction_of_the_help_does_not_mention_raw_data(words):
    assert "raw" not in run(*words, "--help").out.partition("Options:")[0]


@pytest.mark.parametrize("line", ["get k", "import - --format csv", "count"])
def test_a_timeout_names_the_option(line, rig, monkeypatch):
    def time_out(*_arguments, **_options):
        raise errors.TimeoutError("the deadline passed; to wait longer, pass timeout=")

    monkeypatch.setattr(AsyncMemoryClient, "_run", time_out)
    rig.stdin(b"key,value\nk,v\n")
    ran = rig.kv(*line.split())
    assert (ran.code, "to wait longer, use --timeout\n" in ran.err) == (1, True)


def test_a_command_without_the_option_gives_no_such_advice(capsys):
    def commit():
        raise errors.LockTimeoutError("nothing was applied. To wait longer, pass timeout=")

    assert (guarded(commit), capsys.readouterr().err) == (1, "flaredb: nothing was applied\n")
