"""``flaredb kv import`` and ``export``: what is read back, bad lines, going on after an error."""

import asyncio
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flaredb.aio import Snapshot, Transaction
from flaredb.cli.files import importing, writing
from flaredb.cli.files.flaws import BadLine
from flaredb.cli.kv.progress import LINE_EVERY_S, Progress, time_text
from flaredb.errors import UndeterminedError
from tests.cli.reading import pairs_in
from tests.cli.rig import Rig

ODD = {
    b"a": b"1",
    b"b": b"",
    b"c,\"'": b'say "hi", all',
    b"d\x00\xff": b"\x80",
    b"e": "two\nlines 漢\t".encode(),
    b"f": b"hex:00",
    b"g": b"b'x'",
    b"h ": b" -x",
    b"i": b"\r\n",
}


@pytest.mark.parametrize("form", ["csv", "jsonl"])
@pytest.mark.parametrize("options", [[], ["--hex"]])
def test_what_is_exported_is_imported(form: str, options: list[str], rig: Rig, tmp_path: Path) -> None:
    rig.db.put_many(ODD)
    file = tmp_path / f"pairs.{form}"
    assert rig.done("export", str(file), *options).startswith("exported 9 pairs in ")
    rig.db.delete_range(everything=True)
    out = rig.done("import", str(file), "-o", "jsonl")
    assert json.loads(out)["pairs"] == 9
    assert dict(rig.db.scan()) == ODD


@pytest.mark.thorough
@given(st.lists(st.tuples(st.binary(min_size=1, max_size=8), st.text(max_size=8)), max_size=20), st.booleans())
def test_any_pairs_come_back(pairs: list[tuple[bytes, str]], is_csv: bool) -> None:
    import io

    from flaredb.cli.kv.formats import PairWriter

    form = "csv" if is_csv else "jsonl"
    target = io.StringIO(newline="")
    writer = PairWriter(target, form, "txn")
    raw = [(key, value.encode("utf-8", "replace")) for key, value in pairs]
    for key, value in raw:
        writer.write(key, value)
    assert pairs_in(target.getvalue().encode(), form) == raw


def test_export_of_a_range_to_standard_output(rig: Rig) -> None:
    rig.db.put_many(ODD)
    ran = rig.kv("export", "-", "--start", "a", "--end", "c", "--format", "csv")
    assert (ran.code, ran.out) == (0, "key,value,flaredb_kind,flaredb_expires\na,1,txn,\nb,,txn,\n")
    assert ran.err.startswith("flaredb: exported 2 pairs in ")
    ran = rig.kv("export", "-", "--prefix", "d", "--hex")
    assert ran.out == '{"key_hex": "6400ff", "value_hex": "80", "flaredb_kind": "txn"}\n'


def test_a_file_is_replaced_only_by_force_and_only_when_whole(
    rig: Rig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "pairs.csv"
    file.write_text("before")
    rig.db.put(b"k", b"v")
    ran = rig.kv("export", str(file))
    assert (ran.code, file.read_text()) == (2, "before")
    assert "add --force to replace it" in ran.err

    def broken(*_arguments: Any, **_options: Any) -> Iterator[Any]:
        raise UndeterminedError("broken")

    with monkeypatch.context() as patch:
        patch.setattr(Snapshot, "scan_with_expiry", broken)
        assert rig.kv("export", str(file), "--force").code == 1
    assert [path.name for path in tmp_path.iterdir()] == ["pairs.csv"]
    assert file.read_text() == "before"
    rig.done("export", str(file), "--force")
    assert file.read_text() == "key,value,flaredb_kind,flaredb_expires\nk,v,txn,\n"


def test_import_from_standard_input(rig: Rig) -> None:
    rig.stdin(b'{"key": "a", "value": "1"}\n\n{"key_hex": "00", "value": "hex:ff", "more": 1}\n')
    assert rig.done("import", "-", "--ignore-column", "more").startswith("imported 2 pairs in ")
    assert dict(rig.db.scan()) == {b"\x00": b"\xff", b"a": b"1"}
    rig.stdin(b"\xef\xbb\xbfa,2\n")
    rig.done("import", "-", "--format", "csv")
    assert rig.db.get(b"a") == b"2"


@pytest.mark.parametrize("headings", ["Key,Value", "key, value", " KEY ,VALUE ", "Value_Hex,Key"])
def test_headings_are_known_in_any_case_and_with_spaces(headings: str, rig: Rig) -> None:
    row = "31,a" if "Hex" in headings else "a,1"
    rig.stdin(f"{headings}\r\n{row}\r\n".encode())
    assert rig.done("import", "-", "--format", "csv").startswith("imported 1 pair in ")
    assert dict(rig.db.scan()) == {b"a": b"1"}


def test_plain_texts_have_no_notation(rig: Rig) -> None:
    rig.stdin(b"hex:zz,b'\n")
    rig.done("import", "-", "--format", "csv", "--plain")
    assert dict(rig.db.scan()) == {b"hex:zz": b"b'"}


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_objects_with_any_columns_come_back(form: str, rig: Rig, tmp_path: Path) -> None:
    file = tmp_path / f"people.{form}"
    text = 'name,id,note\nAda,7,"a, ""b"""\nÉva,x/1,\n'
    if form == "jsonl":
        text = '{"id": 7, "name": "Ada", "tags": [1, null]}\n{"name": "Éva", "id": "x/1"}\n'
    file.write_text(text, encoding="utf-8")
    assert rig.done("import", str(file), "--key-column", "id", "--prefix", "people/").startswith("imported 2 pairs in ")
    assert [key for key, _ in rig.db.scan()] == [b"people/7", b"people/x/1"]
    assert json.loads(rig.db[b"people/x/1"])["name"] == "Éva"
    rig.done("export", str(file), "--objects", "--force", "--prefix", "people/")
    assert file.read_text(encoding="utf-8") == text


def test_objects_that_do_not_fit(rig: Rig, tmp_path: Path) -> None:
    rig.stdin(b'{"id": 1}\n{"name": "x"}\n')
    ran = rig.kv("import", "-", "--key-column", "id")
    assert (ran.code, 'line 2: there is no "id", only name' in ran.err) == (1, True)
    rig.db.put_many({b"1": b'{"id": 1}', b"2": b'{"other": 1}'})
    ran = rig.kv("export", str(tmp_path / "x.csv"), "--objects")
    assert (ran.code, "2 has other fields than the first object" in ran.err) == (1, True)
    rig.db.put(b"0", b"text")
    ran = rig.kv("export", "-", "--objects")
    assert (ran.code, "the value of 0 is not a JSON object" in ran.err) == (1, True)


def test_a_dry_run_writes_nothing(rig: Rig) -> None:
    rig.stdin(b"a,1\n")
    assert rig.done("import", "-", "--format", "csv", "--dry-run").startswith("read 1 pair in ")
    assert list(rig.db) == []


BAD_LINES = [
    ("csv", b"a,1\nb\n", "line 2: 1 column, not 2 (key, value)"),
    ("csv", b"value,key\n1,a\n2,hex:0\n", 'line 3: "hex:0" is not a key: after hex:'),
    ("csv", b"a,hex:0\n", 'line 1: "hex:0" is not a value: after hex:'),
    ("csv", b'a,"1\n2"\nb,"x\n', "line 3: this is not valid csv"),
    ("csv", b"a,1\nb,\xff\n", "line 2: this is not valid UTF-8"),
    ("csv", b"key_hex,value_hex\n0,00\n", 'line 2: "key_hex" is not pairs'),
    ("csv", b"key\na\n", 'line 2: "value" is missing'),
    ("jsonl", b"\n[1]\n", "line 2: write an object on each line"),
    ("jsonl", b"{\n", "line 1: this is not valid JSON"),
    ("jsonl", b"\xff\n", "line 1: this is not valid UTF-8"),
    ("jsonl", b'{"key": "a"}\n', 'line 1: "value" is missing'),
    ("jsonl", b'{"key": "a", "value": 1}\n', 'line 1: "value" is 1, not a string'),
]


@pytest.mark.parametrize(("form", "data", "words"), BAD_LINES)
def test_bad_lines_are_named(form: str, data: bytes, words: str) -> None:
    with pytest.raises(BadLine) as raised:
        pairs_in(data, form)
    assert words in str(raised.value)


def numbered(count: int) -> bytes:
    return b"".join(b"k%05d,%d\n" % (number, number) for number in range(1, count + 1))


@pytest.mark.thorough
@pytest.mark.parametrize("row", [b"k," + b"x" * 9_000_000, b"k" * 9_000 + b",1", b"bad"], ids=["value", "key", "short"])
def test_a_bad_row_is_named_and_nothing_is_written(row: bytes, rig: Rig, tmp_path: Path) -> None:
    file = tmp_path / "pairs.csv"
    file.write_bytes(numbered(2_500) + row + b"\nz,1\n")
    dry, ran = (rig.kv("import", str(file), *options) for options in (["--dry-run"], []))
    assert (ran.code, ran.out, dry.err, list(rig.db)) == (1, "", ran.err, [])
    assert re.fullmatch(f"flaredb: {file}, line 2,501: .*; nothing was written\n", ran.err)


def test_an_endless_line_is_refused(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flaredb.cli.files.text.LINE_BYTES_MAX", 10)
    rig.stdin(b"a,1\n" + b"x" * 35 + b"\nz,1\n")
    assert ("line 2: longer than 10" in rig.kv("import", "-", "--format", "csv").err, list(rig.db)) == (True, [])


@pytest.mark.thorough
def test_an_import_tells_how_far_it_came_when_writes_fail(
    rig: Rig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "pairs.csv"
    file.write_bytes(numbered(5_000))
    put_many = Transaction.put_many

    async def failing(self: Transaction, pairs: dict[bytes, bytes], **options: Any) -> None:
        if b"k02000" in pairs:
            raise UndeterminedError("nobody said what became of it")
        await put_many(self, pairs, **options)

    with monkeypatch.context() as patch:
        patch.setattr(Transaction, "put_many", failing)
        ran = rig.kv("import", str(file))
    assert ran.code == 1
    assert ran.err.startswith(f"flaredb: {file}: nobody said what became of it\n")
    assert "every pair up to line 1,024 is written; go on with --skip 1024\n" in ran.err
    rig.done("import", str(file), "--skip", "1024")
    assert len(list(rig.db)) == 5_000


def test_with_last_wins_the_later_line_counts(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    """Batches are under way at the same time, and an earlier one may take longer."""
    import asyncio

    monkeypatch.setattr(importing, "BATCH_PAIRS", 2)
    put_many = Transaction.put_many
    batches = []

    async def slower_and_slower(self: Transaction, pairs: dict[bytes, bytes], **options: Any) -> None:
        batches.append(pairs)
        for _ in range(100 - len(batches)):
            await asyncio.sleep(0)
        await put_many(self, pairs, **options)

    monkeypatch.setattr(Transaction, "put_many", slower_and_slower)
    rig.stdin(b"a,1\nb,1\na,2\nc,1\nd,1\na,3\nb,2\n")
    rig.done("import", "-", "--format", "csv", "--last-wins")
    assert dict(rig.db.scan()) == {b"a": b"3", b"b": b"2", b"c": b"1", b"d": b"1"}
    assert len(batches) == 4


def test_few_batches_are_under_way(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    import asyncio

    monkeypatch.setattr(importing, "BATCH_PAIRS", 1)
    under_way = most = 0

    async def counted(self: Transaction, pairs: dict[bytes, bytes], **options: Any) -> None:
        nonlocal under_way, most
        under_way += 1
        most = max(most, under_way)
        await asyncio.sleep(0)
        under_way -= 1

    monkeypatch.setattr(Transaction, "put_many", counted)
    rig.stdin(numbered(100))
    rig.done("import", "-", "--format", "csv")
    assert most == writing.BATCHES_AT_ONCE


def test_progress_where_nobody_watches(capsys: pytest.CaptureFixture[str]) -> None:
    now_s = 0.0
    with Progress("imported", "pair", now_s=lambda: now_s) as progress:
        progress.tell(1)
        now_s = LINE_EVERY_S
        progress.tell(20_000)
        progress.tell(20_001)
    assert capsys.readouterr() == ("", "flaredb: imported 20,000 pairs in 10.0 s, 2,000 a second so far\n")
    with Progress("backed up", "row", now_s=lambda: now_s) as progress:
        now_s += LINE_EVERY_S
        progress.tell(20, size="1.5 MiB")
    assert capsys.readouterr().err == "flaredb: backed up 20 rows in 10.0 s, 2 a second, 1.5 MiB so far\n"


def test_times() -> None:
    assert [time_text(seconds) for seconds in (0.0008, 0.0123, 1.26, 125)] == ["0.8 ms", "12 ms", "1.3 s", "2m5s"]


def test_ctrl_c_tells_how_far_an_import_came(
    rig: Rig, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    import signal

    # As in a process of its own, whatever ran in this one before.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, before))
    file = tmp_path / "pairs.csv"
    file.write_bytes(numbered(5_000))
    write = writing.Writing._write
    has_written = asyncio.Event()

    async def interrupted(self: writing.Writing, entries: list[Any]) -> tuple[int, int]:
        keys = {entry.key for entry in entries}
        if b"k02000" in keys:
            await has_written.wait()
            signal.raise_signal(signal.SIGINT)
            await asyncio.sleep(10)  # it may be noticed a moment later
        left_out = await write(self, entries)
        if b"k00001" in keys:
            has_written.set()
        return left_out

    monkeypatch.setattr(writing.Writing, "_write", interrupted)
    ran = rig.kv("import", str(file))
    assert (ran.code, ran.out) == (130, "")
    found = re.search(r"every pair up to line ([\d,]+) is written; go on with --skip (\d+)\n", ran.err)
    assert found is not None, ran.err
    line = int(found[2])
    assert 512 <= line < 5_000
    assert all(rig.db.get_many([b"k%05d" % number for number in range(1, line + 1)]))


def test_an_import_does_not_call_an_unconfirmed_batch_unwritten(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    from flaredb.errors import UndeterminedError

    async def unanswered(*_: Any, **__: Any) -> None:
        raise UndeterminedError("no response")

    monkeypatch.setattr(Transaction, "put_many", unanswered)
    rig.stdin(b'{"key": "k", "value": "v"}')
    assert "no write was confirmed; import it again" in rig.kv("import", "-").err


def test_an_export_keeps_the_mode_of_the_file_that_it_replaces(rig: Rig, tmp_path: Path) -> None:
    rig.db.put(b"a", b"1")
    (file := tmp_path / "dump.jsonl").touch(0o600)
    rig.kv("export", str(file), "--force")
    assert (file.stat().st_mode & 0o777, file.stat().st_size > 0) == (0o600, True)
