"""Users' text stays text in spreadsheets and terminals, and comes back as the same bytes."""

import csv
import io
import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flaredb.cli.kv.formats import ObjectWriter, PairWriter
from flaredb.cli.notation import in_file
from flaredb.cli.output import tsv_line
from tests.cli.reading import pairs_in

PIECES = [*",;\t\n\r \"'=-@|\0\x1b\u202e\ufeffa1é", "key", "value", "Key", "sep=", "id", "b'", 'escaped:"', "'=1"]
TEXTS = st.lists(st.sampled_from(PIECES), max_size=3).map("".join)
PAIRS = st.dictionaries(TEXTS.map(str.encode), TEXTS.map(str.encode), max_size=4).map(lambda rows: sorted(rows.items()))
HEADER = "key,value,flaredb_kind,flaredb_expires\n"
FORMS = st.sampled_from(["csv", "jsonl"])
SEEDED = settings(derandomize=True, max_examples=150, deadline=None)


def compact(fields):
    return json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()


@pytest.mark.thorough
@SEEDED
@given(PAIRS, FORMS, st.booleans())
def test_pairs_come_back(pairs, form, is_hex):
    target = io.StringIO(newline="")
    writer = PairWriter(target, form, "txn", is_hex)
    for pair in pairs:
        writer.write(*pair)
    assert pairs_in(target.getvalue().encode(), form) == pairs


@pytest.mark.thorough
@SEEDED
@given(PAIRS)
def test_pairs_come_back_as_version_0_1_wrote_them(pairs):
    target = io.StringIO(newline="")
    csv.writer(target, lineterminator="\n").writerows([("key", "value"), *(map(in_file, pair) for pair in pairs)])
    assert pairs_in(target.getvalue().encode(), "csv") == pairs


@pytest.mark.thorough
@SEEDED
@given(TEXTS, st.lists(st.tuples(TEXTS, TEXTS.filter(bool)), max_size=3), FORMS)
def test_objects_come_back(name, rows, form):
    pairs = [(key.encode(), compact({name: text, "id": key})) for text, key in rows]
    target = io.StringIO(newline="")
    writer = ObjectWriter(target, form)
    for pair in pairs:
        writer.write(*pair)
    assert pairs_in(target.getvalue().encode(), form, "id") == pairs


def test_exports_of_version_0_1_with_rows_that_look_like_something_else(rig):
    rig.stdin(b"key,value\n,\n , \n'=1,=2\nkey,value\nsep=,\n")
    assert "sorted like an export" in rig.kv("import", "-", "--format", "csv").err
    assert dict(rig.db.scan()) == {b"": b"", b" ": b" ", b"'=1": b"=2", b"key": b"value", b"sep=": b""}
    rig.stdin(b"id,a,b,c\n1,'=2,b'=3',x\ry\n")
    assert rig.kv("import", "-", "--format", "csv", "--key-column", "id").code == 0
    assert json.loads(rig.db[b"1"]) == {"id": "1", "a": "'=2", "b": "b'=3'", "c": "x\ry"}


@pytest.mark.parametrize("text", ["=2*3", "+A1", "-2+A1", "@SUM(A1)", "\t=A1", '"=A1"', "x;=A1"])
def test_no_cell_is_a_formula(text, rig):
    rig.db.put_many({text.encode(): text.encode(), b"o": compact({text: text})})
    tables = []
    for more in ([], ["--objects", "--prefix", "o"]):
        tables += [(rig.kv("export", "-", "--format", "csv", *more).out, mark) for mark in ",;"]
    for table, mark in tables:
        cells = [cell for row in csv.reader(io.StringIO(table), delimiter=mark) for cell in row]
        assert cells
        assert not [cell for cell in cells if cell.lstrip().startswith(tuple("=+-@"))]


@pytest.mark.parametrize("text", ["+49 30 123", "@ada", "=x", '"-a"'])
def test_scripts_read_tsv_as_version_0_1_printed_it(text, rig):
    rig.db.put_many({text.encode(): text.encode(), b"z": b"1"})
    for words in (["scan"], ["scan", "-o", "tsv"], ["get", text, "z"]):
        assert rig.kv(*words).out == f"key\tvalue\n{text}\t{text}\nz\t1\n"


@pytest.mark.parametrize(
    ("value", "more", "written"),
    [(b"+49 30", [], f"{HEADER}k,+49 30,txn,\n"), (b'{"@":"+49 30"}', ["--objects"], "@\n+49 30\n")],
)
def test_an_export_for_a_program_keeps_formulas(value, more, written, rig):
    rig.db.put(b"k", value)
    assert "--keep-formulas" in rig.kv("export", "-", "--format", "csv", *more).err
    ran = rig.kv("export", "-", "--format", "csv", "--keep-formulas", *more)
    assert (ran.out, "formula" in ran.err) == (written, False)


def test_numbers_and_our_own_words_stay(rig):
    rig.db.put(b"n", b"-1.5")
    assert rig.kv("export", "-", "--format", "csv").out == f"{HEADER}n,-1.5,txn,\n"
    assert tsv_line(["-inf", "+inf", "-", "--addr", "+3"]) == "-inf\t+inf\t-\t--addr\t+3"


@pytest.mark.parametrize("letter", ["\x1b", "\x9b", "\u202e"])
def test_no_control_character_is_printed(letter, rig):
    rig.db.put(b"o", compact({letter: [letter], "text": letter}))
    lines = [f"{verb} -o {form}" for verb in ("get o", "scan") for form in ("table", "tsv", "json", "jsonl")]
    lines += [f"export - --format {form} {more}" for form in ("csv", "jsonl") for more in ("", "--objects")]
    lines.append("export - --format csv --objects --keep-formulas")
    for line in lines:
        ran = rig.kv(*line.split())
        assert (ran.code, letter in ran.out) == (0, False), line


def test_an_export_of_objects_says_when_it_loses_types(rig):
    rig.db.put(b"1", b'{"id":1}')
    assert "would change the types" in rig.kv("export", "-", "--objects", "--format", "csv").err


def test_a_scan_saved_as_tsv_is_imported(rig, tmp_path):
    pairs = {b"a,b": b"=1", b"c": b"\t"}
    rig.db.put_many(pairs)
    (tmp_path / "scan.tsv").write_text(rig.done("scan"))
    rig.db.delete_range(everything=True)
    rig.done("import", str(tmp_path / "scan.tsv"))
    assert dict(rig.db.scan()) == pairs
