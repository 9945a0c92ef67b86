"""load changes and drops nothing in silence, and reads folders and datasets with little memory."""

from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Any

import pytest

from flaredb.client.tables import pipeline
from flaredb.errors import CodecError
from tests.client.tables.test_load import Note, table_of
from tests.frames import ds, duck, pa, pd, pl, pq

NOON = datetime(2020, 1, 2, 12, tzinfo=UTC)
with_frames = pytest.mark.thorough


@pytest.mark.parametrize("in_memory", [2, 100])
def test_a_load_stops_before_a_row_replaces_an_earlier_one(db, monkeypatch, in_memory):
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_ROWS", 3)
    monkeypatch.setattr(pipeline, "KEYS_IN_MEMORY", in_memory)
    notes = db.table("notes", Note, key="id")
    for _ in range(2):  # stored rows do not count
        assert notes.load(map(Note, range(8))) == 8
    for keys, at in (([0, 0], 1), ([0, 1, 2, 3, 4, 4], 5), ([0, 1, 2, 3, 4, 5, 6, 2], 7)):
        with pytest.raises(CodecError, match=rf"row {at} .* key \({keys[-1]}\).* last_wins=True"):
            notes.load(Note(key, "later" if n == at else "") for n, key in enumerate(keys))
        assert list(notes.scan()) == list(map(Note, range(8)))
    assert notes.load(map(Note, [0, 1, 2, 3, 4, 4, 5, 0, 2], "abcdefghi", strict=False), last_wins=True) == 9
    assert [each.text for each in notes.scan(limit=6)] == list("hbidfg")


def test_without_a_temporary_file_a_long_load_writes_nothing(db, monkeypatch):
    monkeypatch.setattr(pipeline, "KEYS_IN_MEMORY", 2)
    monkeypatch.setattr(pipeline, "_temporary_keys", lambda _: open("/"))  # noqa: SIM115
    notes = db.table("notes", Note, key="id")
    with pytest.raises(OSError, match="needs room in TMPDIR"):
        notes.load(map(Note, range(5)))
    assert notes.count() == 0


@pytest.mark.parametrize("texts", [["10115", "01067"], ['"dark"', "[1]"], ["30", "40"], ["12", 12, "13"]])
def test_text_in_dicts_stays_text(db, texts):
    (table := table_of(db, Any)).load({"id": at, "a": each} for at, each in enumerate(texts))
    assert [each.a for each in table.scan()] == texts


@with_frames
def test_objects_in_pandas_are_not_json_although_a_slice_has_only_text(db, monkeypatch):
    monkeypatch.setattr("flaredb.client.tables.arrow.values.SLICE_ROWS", 2)
    (table := table_of(db, Any)).load(pd.DataFrame({"id": range(3), "a": (values := ["1", "2", 3])}))
    assert [each.a for each in table.scan()] == values


def as_file(frame, folder):
    frame.to_parquet(folder / "it.parquet")
    return folder / "it.parquet"


each_form = pytest.mark.parametrize("form", [lambda frame, _: frame, lambda frame, _: pa.table(frame), as_file])
INDEXES = {
    "times": lambda: pd.date_range("2024-03-01", periods=3, tz="UTC"),
    "text": lambda: list("xyz"),
    "floats": lambda: [0.5, 1.5, 2.5],
    "negative": lambda: [-1, 0, 5],
    "one of two levels": lambda: pd.MultiIndex.from_arrays([[0, 1, 2], list("xyz")]),
    "the keys of concat": lambda: pd.MultiIndex.from_arrays([[2023, 2023, 2024], [0, 1, 0]]),
}


@with_frames
@each_form
@pytest.mark.parametrize("index", INDEXES.values(), ids=INDEXES)
def test_an_index_without_a_name_is_refused(db, tmp_path, form, index):
    notes, frame = db.table("notes", Note, key="id"), pd.DataFrame({"id": [7, 8, 9], "text": list("abc")}, index())
    with pytest.raises(CodecError, match=r"index has no name.*rename_axis"):
        notes.load(form(frame, tmp_path))
    assert notes.count() == 0
    with pytest.raises(CodecError, match="lacks this column of the key, and its index has no name"):
        notes.load(form(frame.drop(columns="id"), tmp_path))


@with_frames
@each_form
def test_what_a_filter_leaves_of_the_row_numbers_is_left_out(db, tmp_path, form):
    frame = pd.DataFrame({"id": range(9), "text": list("abcdefghi")})
    for each in (frame, frame.iloc[[8, 2, 3]], frame[5:], frame.set_index("text", drop=False)):
        assert db.table("notes", Note, key="id").load(form(each, tmp_path)) == len(each)
    sales = db.table("sales", make_dataclass("Sale", [("year", int, 0)], bases=(Note,)), key="id")
    assert sales.load(form(frame.iloc[[8, 2, 3]], tmp_path)) == 3


def view_of(items, kind=None):
    """Lists out of order, which overlap, beside null."""
    return (kind or pa.ListViewArray).from_arrays(
        [2, 0, 1, 0], [1, 2, 0, 3], items, mask=pa.array([False, False, True, False])
    )


@with_frames
@pytest.mark.parametrize("unit", ["us", "ns"])
@pytest.mark.parametrize(
    ("kind", "items", "arrow_type"),
    [
        (datetime, [NOON + timedelta(n) for n in range(3)], lambda unit: pa.timestamp(unit, "Asia/Tokyo")),
        (time, [time(n) for n in range(3)], lambda unit: pa.time64(unit)),
        (timedelta, [timedelta(n) for n in range(3)], lambda unit: pa.duration(unit)),
    ],
)
def test_views_of_lists_keep_their_values_at_any_depth(db, monkeypatch, kind, items, arrow_type, unit):
    monkeypatch.setattr("flaredb.client.tables.arrow.values.SLICE_ROWS", 3)
    array, lists = pa.array(items, arrow_type(unit)), [items[2:], items[:2], None, items]
    view, each = view_of(array), list[kind] | None
    for field, column, values in (
        (each, view, lists),
        (each, view_of(array.dictionary_encode(), pa.LargeListViewArray), lists),
        (dict[str, each], pa.StructArray.from_arrays([view], ["b"]), [{"b": it} for it in lists]),
        (dict[str, each], pa.MapArray.from_arrays(range(5), pa.array(["b"] * 4), view), [{"b": it} for it in lists]),
        (list[each], pa.ListArray.from_arrays(range(5), view), [[it] for it in lists]),
    ):
        (table := table_of(db, field)).load(pa.table({"id": range(4), "a": column}))
        assert [it.a for it in table.scan()] == values
        table.drop()


@with_frames
def test_nanoseconds_in_a_view_are_refused(db):
    with pytest.raises(CodecError, match=r"row 1 .* nanoseconds"):
        table_of(db, list[time] | None).load(
            pa.table({"id": range(4), "a": view_of(pa.array([1, 0, 0], pa.time64("ns")))})
        )


@with_frames
def test_a_categorical_keeps_the_zone_of_its_times(db):
    column = pd.Series(pd.to_datetime([NOON, None, NOON])).dt.tz_convert("Asia/Tokyo").astype("category")
    (table := table_of(db, datetime | None)).load(pd.DataFrame({"id": range(3), "a": column}))
    assert [each.a for each in table.scan()] == [NOON, None, NOON]


@dataclass
class Sale:
    id: int
    postcode: str | None
    month: int
    day: date
    paid: bool
    note: str | None = None


SALES = [
    Sale(1, "01067", 1, date(2024, 1, 2), True),
    Sale(2, "a/b=c d", 12, date(2024, 12, 2), False, "late"),
    Sale(3, None, 12, date(2024, 12, 2), False, "later"),
]
PARTITION = ["postcode", "month", "day", "paid"]


def write_with_duckdb(data, folder):
    with duck() as sql:
        sql.from_arrow(data).write_parquet(str(folder), partition_by=PARTITION[1:])


@with_frames
@pytest.mark.parametrize(
    "write",
    [
        lambda data, folder: pq.write_to_dataset(data, folder, PARTITION),
        lambda data, folder: pl.from_arrow(data).write_parquet(folder, partition_by=PARTITION),
        write_with_duckdb,
    ],
)
def test_a_partitioned_folder_is_loaded_by_its_path(db, tmp_path, write):
    write(pa.Table.from_pylist(list(map(vars, SALES))), tmp_path / "sales")
    (tmp_path / "sales" / "_SUCCESS").touch()
    sales = db.table("sales", Sale, key="id")
    assert (sales.load(str(tmp_path / "sales")), list(sales.scan())) == (3, SALES)


@with_frames
def test_bytes_in_the_name_of_a_folder_are_kept_or_refused(db, tmp_path):
    pq.write_to_dataset(pa.table({"id": [1], "a": [b"a\xff"]}), tmp_path / "arrow", ["a"])
    pq.write_to_dataset(pa.table({"id": [1], "a": [rb"a\xFF"]}), tmp_path / "duckdb", ["a"])  # as DuckDB spells them
    (table := table_of(db, bytes)).load(tmp_path / "arrow")
    assert table.get(1).a == b"a\xff"
    with pytest.raises(CodecError, match="escape"):
        table.load(tmp_path / "duckdb")
    table.drop()
    with pytest.raises(CodecError, match="not UTF-8"):
        table_of(db, str).load(tmp_path / "arrow")


@with_frames
def test_each_file_of_a_folder_has_its_own_columns_and_a_stranger_is_named(db, tmp_path, monkeypatch):
    notes = db.table("notes", Note, key="id")
    with pytest.raises(ValueError, match="no Parquet files"):
        notes.load(tmp_path)
    pq.write_table(pa.table({"id": [1]}), tmp_path / "a.parquet")
    pq.write_table(pa.table({"id": [2], "text": ["b"]}), tmp_path / "b.parquet")
    assert (notes.load(tmp_path), list(notes.scan())) == (2, [Note(1), Note(2, "b")])
    (tmp_path / "c.txt").write_text("no Parquet")
    notes.drop()
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_ROWS", 1)
    with pytest.raises(ValueError, match=r"(?s)after 0 rows.*c\.txt|c\.txt.*after 0 rows"):
        notes.load(tmp_path)


def write(path, **columns):
    path.parent.mkdir(parents=True, exist_ok=True)
    pq.write_table(pa.table(columns), path)
    return path


@with_frames
@pytest.mark.parametrize(
    ("kind", "own"),
    [
        ("Delta Lake", "_delta_log/00000000000000000000.json"),
        ("Hudi", ".hoodie/hoodie.properties"),
        ("Iceberg", "metadata/00003-942e7772-0f1c-4e64-8f8b-8dc49b00820e.metadata.json"),
        ("Iceberg", "metadata/v2.gz.metadata.json"),
        ("Hive", "data/text=a/base_0000002/000000_0"),
        ("DuckLake", "data/text=a/ducklake-019730fb-8510-7b83-82a4-28f994559bb6-delete.parquet"),
    ],
)
def test_a_table_that_keeps_deleted_rows_is_refused_from_any_folder(db, tmp_path, monkeypatch, kind, own):
    notes, root = db.table("notes", Note, key="id"), tmp_path / "lake" / "notes"
    file = write(root / "data" / "text=a" / "0.parquet", id=[1])
    write(root / own, id=[2])
    (links := tmp_path / "links").mkdir()
    (links / "latest").symlink_to(file.parent)
    monkeypatch.chdir(file.parent)
    for folder in (*file.parents[:4], ".", links, links / "latest"):
        with pytest.raises(ValueError, match=f"table of {kind}, whose files also hold deleted rows"):
            notes.load(folder)
    if kind != "DuckLake":
        with pytest.raises(ValueError, match=kind):
            notes.load((root / own).parent)
    assert (notes.count(), notes.load(write(file, id=[1], text=["a"]))) == (0, 1)


@with_frames
@pytest.mark.parametrize("name", ["__HIVE_DEFAULT_PARTITION__", "x"])
def test_a_partition_that_its_field_cannot_hold_is_refused_before_a_write(db, tmp_path, monkeypatch, name):
    monkeypatch.setattr("flaredb._sync.tables.loading.BATCH_ROWS", 1)
    write(tmp_path / "a=1" / "0.parquet", id=[1, 2])
    write(tmp_path / f"a={name}" / "0.parquet", id=[3])
    with pytest.raises(CodecError, match=r"column 'a': (in the name of a folder|null is not allowed)"):
        (table := table_of(db, int)).load(tmp_path)
    write(tmp_path / f"a={name}" / "0.parquet", id=[3], a=[7])
    assert (table.count(), table.load(tmp_path), table.get(3).a) == (0, 3, 7)


@with_frames
def test_folders_with_similar_names_are_loaded(db, tmp_path):
    write(tmp_path / "metadata" / "notes.metadata.json", id=[1])
    write(tmp_path / "data" / "base_20240101" / "0.parquet", id=[1])
    assert db.table("notes", Note, key="id").load(tmp_path / "data") == 1


@with_frames
def test_a_part_of_a_partitioned_folder_has_the_columns_of_its_path(db, tmp_path, monkeypatch):
    folder = (
        tmp_path / "note=x" / "out" / "run=7" / "Id=9" / "PostCode=01067" / "month=1" / "day=2024-01-02" / "paid=true"
    )
    file, sales = write(folder / "0.parquet", id=[1]), db.table("sales", Sale, key="id")
    monkeypatch.chdir(folder)
    for source in (*file.parents[:4], "."):
        sales.drop()
        assert (sales.load(source), list(sales.scan())) == (1, SALES[:1])


@with_frames
def test_a_single_file_is_refused_if_its_folder_may_be_a_column(db, tmp_path):
    notes = db.table("notes", Note, key="id")
    notes.load(write(tmp_path / "Text=a" / "0.parquet", id=[1], text=["b"]))
    with pytest.raises(CodecError, match=r"text gives no column to a single file.*ParquetFile"):
        notes.load(file := write(tmp_path / "text=a" / "0.parquet", id=[2]))
    with pq.ParquetFile(file) as alone:
        assert (notes.count(), notes.load(alone), list(notes.scan())) == (1, 1, [Note(1, "b"), Note(2)])
    assert (notes.load(file.parent), notes.get(2)) == (1, Note(2, "a"))


@with_frames
@pytest.mark.parametrize(
    ("writer", "name", "value"),
    [
        ("DuckDB version v1.4.5", "NULL", None),
        ("DuckDB version v1.5.0", "NULL", "NULL"),
        ("DuckDB version v1.4.5", "None", "None"),
        ("parquet-mr version 1.15", "__HIVE_DEFAULT_PARTITION__", None),
        ("parquet-mr version 1.15", "__DEFAULT_PARTITION__", None),
        ("parquet-mr version 1.15", "null", "null"),
    ],
)
def test_a_null_partition_is_read_as_its_writer_spells_it(db, tmp_path, writer, name, value):
    file, table = write(tmp_path / f"a={name}" / "0.parquet", id=[1]), table_of(db, str | None)
    own = pq.read_metadata(file).created_by.encode()
    file.write_bytes(file.read_bytes().replace(own, writer.encode().ljust(len(own))))
    for folder in (tmp_path, file.parent):
        table.load(folder)
        assert table.get(1).a == value


@with_frames
@pytest.mark.parametrize("form", ["parquet", "ipc"])
def test_a_dataset_gives_the_rows_of_its_own_scan(db, tmp_path, form):
    data = pa.table({"id": range(20), "text": list("abcd") * 5, "spare": range(20)})
    ds.write_dataset(
        data, tmp_path, format=form, partitioning=["text"], partitioning_flavor="hive", max_rows_per_group=2
    )
    schema, notes = pa.schema({"id": pa.int32(), "text": pa.string()}), db.table("notes", Note, key="id")
    whole = ds.dataset(tmp_path, schema, format=form, partitioning="hive")
    some = whole.filter(ds.field("text") != "a").filter(ds.field("id") > 6)
    for source in (
        whole,
        some,
        ds.dataset([whole]),
        ds.dataset(some.to_table()).filter(ds.field("id") < 12),
        some.scanner(),
    ):
        notes.drop()
        notes.load(source)
        assert list(map(vars, notes.scan())) == source.to_table().sort_by("id").to_pylist()


@with_frames
@pytest.mark.parametrize(
    "source",
    [
        lambda folder: folder,
        lambda folder: ds.dataset(folder),
        lambda folder: ds.dataset(folder).filter(ds.field("id") >= 0),
    ],
)
@pytest.mark.parametrize("group_rows", [1_000, 20_000])
def test_a_source_is_not_read_ahead(db, tmp_path, monkeypatch, source, group_rows):
    data = pa.table({"id": range(20_000), "text": [str(n).ljust(2_000) for n in range(20_000)]})
    pq.write_table(data, tmp_path / "a.parquet", row_group_size=group_rows, use_dictionary=False)
    notes, before, held = db.table("notes", Note, key="id"), pa.total_allocated_bytes(), []

    def put_rows(*_, **__):
        held.append(pa.total_allocated_bytes() - before)
        if len(held) == 8:
            raise InterruptedError

    monkeypatch.setattr(type(notes), "_put_rows", put_rows)
    with pytest.raises(InterruptedError):
        notes.load(source(tmp_path))
    assert max(held) < data.nbytes / 3
