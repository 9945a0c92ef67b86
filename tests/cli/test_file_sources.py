"""The sources of text give the same rows however they are read, and the quick conversion agrees with the rules."""

import io
import json
import os
import tracemalloc

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flaredb.cli.files import exact_json, json_source
from flaredb.cli.files.flaws import BadLine, Notes
from flaredb.cli.files.text import Reading
from flaredb.cli.table.cells import UNUSUAL, Cells
from flaredb.cli.table.spelling import Spelling
from flaredb.client.tables.stored import Field
from tests.cli.reading import pairs_in
from tests.cli.rig import run

SEEDED = settings(derandomize=True, max_examples=100, deadline=None)
VALUES = st.recursive(st.none() | st.integers() | st.text('],{"\\é ', max_size=4), st.lists, max_leaves=4)


@SEEDED
@given(st.lists(VALUES, max_size=4), st.sampled_from([None, 0, 2]), st.integers(8, 40))
def test_an_array_gives_the_rows_of_its_lines(values, indent, piece):
    rows = [{"id": at, "x": value} for at, value in enumerate(values)]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(json_source, "_PIECE", piece)
        found = pairs_in(json.dumps(rows, indent=indent).encode() + b"\n", "jsonl", "id")
    assert found == pairs_in("\n".join(map(json.dumps, rows)).encode(), "jsonl", "id")


@pytest.mark.parametrize("rest", ["", ",", ",]", '{"id": 2}]', ', {"id": 2', ", 2]", "]]", '] [{"id": 2}]'])
def test_a_broken_array_is_refused(rest):
    with pytest.raises(BadLine):
        pairs_in(b'[{"id": 1}' + rest.encode(), "jsonl", "id")


def test_a_json_file_is_known_by_its_name_and_its_errors_count_items(rig, tmp_path):
    (file := tmp_path / "it.json").write_text('[\n{\n"id": 1\n},\n{\n"id": 1\n}\n]')
    assert "item 2: item 1 has the same key" in run("table", "import", "it", str(file), "--key-column", "id").err


@pytest.mark.thorough
def test_an_array_is_not_held_in_memory():
    file = io.BytesIO(json.dumps([{"id": n, "x": "x" * 4_000} for n in range(5_000)]).encode())
    tracemalloc.start()
    try:
        rows = sum(len(each.numbers) for each in json_source.JsonSource(file, Reading("jsonl"), Notes()).batches())
        assert (rows, tracemalloc.get_traced_memory()[1] < 5_000_000) == (5_000, True)
    finally:
        tracemalloc.stop()


def test_a_pipe_is_read_twice(rig, monkeypatch):
    out, into = os.pipe()
    os.write(into, b"id,day\n1,02/03/2024\n2,13/01/2024\n")
    os.close(into)
    with open(out) as pipe:
        monkeypatch.setattr("sys.stdin", pipe)
        run("table", "import", "it", "-", "--format", "csv", "--key-column", "id", "--type", "day=date")
    assert "2024-03-02" in run("table", "get", "it", "1").out


def test_progress_is_shown_while_a_file_is_checked(rig, monkeypatch):
    monkeypatch.setattr("flaredb.cli.kv.progress.LINE_EVERY_S", 0)
    rig.stdin(b"a,1\n")
    assert "checked 1 pair in" in rig.kv("import", "-", "--format", "csv").err


def test_a_bad_byte_is_named_by_its_line():
    with pytest.raises(BadLine, match="line 5,001: this is not valid UTF-8"):
        pairs_in(b"".join(b"%d,v\r\n" % n for n in range(5_000)) + b"k,\xe9\r\n", "csv")


NUMBERS = st.from_regex(r"-?[0-9]{1,20}(\.[0-9]{1,9})?", fullmatch=True)
TIMES = st.from_regex(
    r"[02]02[34]-[01][02]-[23][089]([T ][02][034]:[056]0:00(\.[05]{1,7})?(Z|[-+][02][04]:30)?)?", fullmatch=True
)
WORDS = st.sampled_from(["", " ", "NA", "TRUE", "false", "é", "\ud800", "x\n"])


@pytest.mark.parametrize("kind", ["str", "int", "float", "decimal", "bool", "date", "datetime", "json"])
@SEEDED
@given(NUMBERS | TIMES | WORDS, st.sampled_from([None, ".", ","]), st.booleans(), st.booleans())
def test_usual_cells_get_the_values_that_the_rules_give(kind, text, mark, has_zone, is_csv):
    field, cells = Field("a", kind, nullable=True), Cells(Spelling(mark))
    cells.has_zone["a"] = has_zone
    cell = exact_json.Number(text) if not is_csv and is_number(text) else text
    (value,) = cells.usual(field, [cell], is_csv)
    if value is not UNUSUAL:
        assert repr(value) == repr((cells.of_csv if is_csv else cells.of_json)(field, cell))


def is_number(text):
    try:
        return type(exact_json.load(text)) is exact_json.Number
    except ValueError:
        return False
