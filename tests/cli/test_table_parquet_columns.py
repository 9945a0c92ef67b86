"""What an import makes of pandas' index, of columns without values, of text in fields of any type, and of folders."""
# ruff: noqa: F811

import math
from dataclasses import make_dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from tests.cli.rig import run
from tests.cli.test_table import db, done, load  # noqa: F401
from tests.cli.test_table_parquet import file, rows_of  # noqa: F401
from tests.client.tables.test_sources import INDEXES
from tests.frames import pa, pd, pl, pq

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("db")]

INDEX = "__index_level_0__"


def imported(file, columns, *options):
    pq.write_table(pa.table(columns), file)
    return run("table", "import", "it", file, "--key-column", "id", *options)


def column(name="a"):
    return [row.get(name) for row in rows_of("it")]


LEVELS = {"times": ["2024-03-03T00:00:00Z"], "text": ["z"], "floats": [2.5], "one of two levels": [2, "z"]}


@pytest.mark.parametrize("name", LEVELS)
def test_a_new_table_keeps_an_index_without_a_name(file, name):
    pd.DataFrame({"id": range(3)}, INDEXES[name]()).to_parquet(file)
    ran = run("table", "import", "it", file, "--key-column", "id")
    assert (ran.code, "__index_level_" in ran.out, list(rows_of("it")[2].values())) == (0, True, [2, *LEVELS[name]])


@pytest.mark.parametrize("index", [lambda: [2020, 2021, 2024], lambda: range(2020, 2023), INDEXES["text"]])
def test_an_index_is_refused_unless_it_numbers_the_rows(file, index):
    frame = pd.DataFrame({"id": range(3)})
    for each in (frame, frame.iloc[[2, 0, 1]]):
        each.to_parquet(file)
        assert INDEX not in done("import", "it", file, "--key-column", "id")
    frame.set_axis(index()).to_parquet(file)
    assert f'--ignore-column "{INDEX}", or store it with --type' in run("table", "import", "it", file).err
    assert column(INDEX) == [None] * 3
    done("import", "it", file, "--type", f"{INDEX}={type(index()[0]).__name__}")
    assert column(INDEX) == list(index())


def test_a_new_table_keeps_each_level(file):
    pd.DataFrame({"id": range(2)}, pd.MultiIndex.from_arrays([["x", "y"], [2020, 2024]])).to_parquet(file)
    assert "__index_level_0__: str, __index_level_1__: int" in done("import", "it", file, "--key-column", "id")


@pytest.mark.parametrize("empty", ["null", "int32", "float64", "string"])
@pytest.mark.parametrize(
    ("values", "stored"),
    [
        (["10115", "true"], ["10115", "true"]),
        ([Decimal("1.50"), None], ["1.50", None]),
        ([datetime(2024, 1, 1, tzinfo=UTC), None], ["2024-01-01T00:00:00Z", None]),
        ([["1"], []], [["1"], []]),
    ],
)
def test_an_empty_column_takes_the_type_of_its_first_values(file, empty, values, stored):
    for number in (0, 1):
        assert imported(file, {"id": [number], "a": pa.nulls(1, pa.type_for_alias(empty))}).code == 0
    assert imported(file, {"id": [2, 3], "a": values}, "--dry-run").code == 0
    assert imported(file, {"id": [2, 3], "a": values}).code == 0
    assert column() == [None, None, *stored]
    done("export", "it", file, "--force")
    assert pq.read_table(file)["a"].to_pylist() == [None, None, *values]
    assert imported(file, {"id": [4], "a": [True]}).code == 1


def test_a_csv_or_an_option_gives_an_empty_column_its_type(rig, file):
    imported(file, {"id": [0], "a": [None], "b": [None], "c": [None]})
    assert "got a type (a: str, b: int)" in load(rig, "id,a,b\n1,10115,7\n", "--type", "b=int", name="it").out
    assert "cannot change" in load(rig, "id,a\n2,1\n", "--type", "a=int", name="it").err
    imported(file, {"id": [2], "c": [1.5]})
    assert rows_of("it")[1:] == [{"id": 1, "a": "10115", "b": 7}, {"id": 2, "c": 1.5}]


def test_a_refusal_says_how_to_name_the_type_of_an_empty_column(rig, file):
    imported(file, {"id": [0], "a": pa.nulls(1, pa.int32())})
    assert '--type "a=TYPE"' in load(rig, "id,a\n1,x7\n", name="it").err
    assert (load(rig, "id,a\n1,x7\n", "--type", "a=str", name="it").code, column()) == (0, [None, "x7"])


def test_a_named_type_is_stored_although_its_column_begins_in_a_later_batch(rig, file):
    imported(file, {"id": [0], "a": pa.nulls(1, pa.int32())})
    text = "".join(f'{{"id": {n}}}\n' for n in range(1, 1_200)) + '{"id": 1200, "a": "x"}\n{"id": 0}\n'
    assert "got a type (a: str)" in load(rig, text, "--format", "jsonl", "--type", "a=str", name="it").out
    assert rows_of("it")[-1] == {"id": 1200, "a": "x"}


@pytest.mark.parametrize("empty", ["int32", "float64"])
@pytest.mark.parametrize(("form", "text"), [("csv", "id,a\n1,01067\n"), ("jsonl", '{"id": 1, "a": "01067"}\n')])
def test_an_empty_column_of_numbers_makes_no_number_of_text_in_silence(rig, file, empty, form, text):
    assert '--type "a=TYPE"' in imported(file, {"id": [0], "a": pa.nulls(1, pa.type_for_alias(empty))}).err
    assert "leading zeros" not in load(rig, "id,a\n1,0\n", name="it").err
    assert "leading zeros" in load(rig, text, "--format", form, name="it").err


def test_a_named_type_and_that_of_a_class_stay(db, file):
    imported(file, {"id": [0], "a": [None], "b": [None]}, "--type", "a=decimal")
    db.table("it", make_dataclass("It", [("id", int), ("a", Decimal | None), ("b", object)]), key="id").build_indexes()
    assert "got a type" not in imported(file, {"id": [1], "a": [1.5], "b": [1]}).out
    assert column() == [None, "1.5"]


def test_text_that_may_be_json_needs_its_type(rig, file):
    load(rig, '{"id": 0, "a": 5}\n', "--key-column", "id", "--format", "jsonl", name="it")
    assert "--type a=str" in imported(file, {"id": [1, 2], "a": ["10115", "01067"]}).err
    imported(file, {"id": [1, 2], "a": ["10115", "01067"]}, "--type", "a=str")
    assert "--type a=json" in imported(file, {"id": [3], "a": ['"x"']}).err
    imported(file, {"id": [3], "a": ['"x"']}, "--type", "a=str")
    imported(file, {"id": [4], "a": ['"x"']}, "--type", "a=json")
    assert column() == [5, "10115", "01067", '"x"', "x"]


def test_an_export_of_a_table_without_a_class_comes_back_from_a_frame(rig, file):
    text = '{"id": 0, "a": "x", "b": 1}\n{"id": 1, "a": [1], "b": 2}\n'
    load(rig, text, "--key-column", "id", "--format", "jsonl", name="it")
    done("export", "it", file)
    pl.read_parquet(file).with_columns(b=pl.lit("7")).write_parquet(file)
    assert "--type a=json --type b=json" in run("table", "import", "it", file).err
    done("import", "it", file, "--type", "a=json", "--type", "b=json")
    assert (column(), column("b")) == (["x", [1]], [7, 7])


def test_one_column_is_text_and_another_is_json(rig, file):
    load(rig, '{"id": 0, "a": "7", "b": 5}\n', "--key-column", "id", "--format", "jsonl", name="it")
    assert (
        imported(file, {"id": [0, 1], "a": ["7", "10115"], "b": ["5", "6"]}, "--type=a=str", "--type=b=json").code == 0
    )
    assert (column(), column("b")) == (["7", "10115"], [5, 6])


@pytest.mark.parametrize(("value", "text"), [({"b": 1}, '{"b": 1}'), ([[1]], "[[1]]")])
def test_text_becomes_no_number_in_a_field_of_nested_values(file, value, text):
    imported(file, {"id": [0], "a": [value]})
    ran = imported(file, {"id": [1, 2, 3], "a": [text, None, "10115"]})
    assert (ran.code, 'row 3, column "a"' in ran.err, column()) == (1, True, [value])


def test_a_folder_with_naive_and_aware_times_needs_a_zone(tmp_path):
    for number, zone in enumerate((None, UTC)):
        pq.write_table(pa.table({"id": [number], "a": [datetime(2024, 1, 1, tzinfo=zone)]}), tmp_path / f"{number}.pq")
    ran = run("table", "import", "it", str(tmp_path), "--key-column", "id")
    assert (ran.code, "--zone" in ran.err, "nothing was written" in ran.err) == (1, True, True)
    done("import", "it", tmp_path, "--key-column", "id", "--zone", "UTC")
    assert column() == ["2024-01-01T00:00:00Z"] * 2


def test_the_advice_for_nan_works(db, file):
    schema = pa.schema([pa.field("id", pa.int64(), False), pa.field("a", pa.float64(), False)])
    data = pa.table({"id": [0, 1], "a": [0.5, math.nan]}, schema)
    assert "--null NaN" in imported(file, data).err
    assert (imported(file, data, "--null", "NaN").code, column()) == (0, [0.5, None])
    done("drop", "it", "--yes")
    db.table("it", make_dataclass("It", [("id", int), ("a", float)]), key="id").build_indexes()
    said = imported(file, data).err
    assert ("--null" in said, "cannot be None" in said) == (False, True)


@pytest.mark.parametrize("has_plain_footer", [False, True])
def test_an_encrypted_file_is_not_called_damaged(file, has_plain_footer):
    from pyarrow.parquet import encryption

    class Keys(encryption.KmsClient):
        def wrap_key(self, key, _):
            return key.hex()

    config = encryption.EncryptionConfiguration("k", column_keys={"k": ["a"]}, plaintext_footer=has_plain_footer)
    properties = encryption.CryptoFactory(lambda _: Keys()).file_encryption_properties(
        encryption.KmsConnectionConfig(), config
    )
    pq.write_table(pa.table({"id": [1], "a": [1]}), file, encryption_properties=properties)
    ran = run("table", "import", "it", file, "--key-column", "id")
    assert (ran.code, "is encrypted" in ran.err, "damaged" in ran.err) == (1, True, False)


def test_a_folder_whose_name_loses_leading_zeros_is_refused(tmp_path):
    for number, code in enumerate(("80331", "01067")):
        pq.write_to_dataset(pa.table({"id": [number], "code": [code]}), tmp_path / code, ["code"])
        ran = run("table", "import", "it", f"{tmp_path}/{code}", "--key-column", "id")
        assert (ran.code, '"code=01067" would lose its leading zeros' in ran.err) == (number, bool(number))
    done("import", "it", tmp_path / "01067", "--allow", "zeros")
    assert column("code") == [80331, 1067]


def test_one_partition_keeps_its_column_and_other_folders_above_it_add_none(tmp_path):
    pq.write_to_dataset(pa.table({"id": [1, 2], "a": ["DE", "NULL"]}), folder := tmp_path / "run=7" / "sales", ["a"])
    assert "(id: int, a: str)" in done("import", "it", folder / "a=DE", "--key-column", "id")
    (drops := tmp_path / "a=FR").mkdir()
    pq.write_table(pa.table({"id": [1]}), drops / "0.parquet")
    assert "no column to a single file" in run("table", "import", "it", f"{drops}/0.parquet").err
    assert rows_of("it") == [{"id": 1, "a": "DE"}]
    pq.write_table(pa.table({"id": [1], "A": ["IT"]}), drops / "0.parquet")
    assert "(id: int, A: str)" in done("import", "new", drops, "--key-column", "id")
    done("import", "it", drops)
    assert rows_of("it") == [{"id": 1, "a": "IT"}]
    assert "--null a=NULL" in run("table", "import", "other", str(folder), "--key-column", "id").err
    done("import", "other", folder, "--key-column", "id", "--null", "a=NULL")
    assert rows_of("other") == [{"id": 1, "a": "DE"}, {"id": 2, "a": None}]
    pq.write_to_dataset(pa.table({"id": [3], "a": pa.nulls(1, pa.string())}), folder, ["a"])
    ran = run("table", "import", "it", str(folder))
    assert ("null is not allowed" in ran.err, "nothing was written" in ran.err) == (True, True)
    (folder / "_delta_log").mkdir()
    ran = run("table", "import", "it", str(folder / "a=DE"))
    assert (ran.code, "Delta Lake" in ran.err, "nothing was written" in ran.err) == (1, True, True)


def test_a_folder_is_imported_as_one_file(tmp_path):
    files = {
        "year=2023/code=01067/0.parquet": {"id": [1, 2], "a": [None, None], "n": [1, 2]},
        "year=2024/code=10115/0.parquet": {"id": [3, 4], "a": ["7", "b"], "n": [0.5, math.inf], "later": [True, False]},
        "year=__HIVE_DEFAULT_PARTITION__/code=a%2Fb/0": {"id": [5], "a": ["c"], "n": [1]},
    }
    for name, columns in files.items():
        (path := tmp_path / "sales" / name).parent.mkdir(parents=True)
        pq.write_table(pa.table(columns), path)
    ran = run("table", "import", "it", f"{tmp_path}/sales", "--key-column", "id")
    assert (ran.code, 'row 4, column "n"' in ran.err, "code=10115/0.parquet" in ran.err) == (1, True, True)
    pq.write_table(pa.table({"id": [3], "a": ["7"], "n": [0.5], "later": [True]}), tmp_path / "sales" / list(files)[1])
    done("import", "it", tmp_path / "sales", "--key-column", "id")
    assert [column(name) for name in ("a", "n", "later", "year", "code")] == [
        [None, None, "7", "c"],
        [1, 2, 0.5, 1],
        [None, None, True, None],
        [2023, 2023, 2024, None],
        ["01067", "01067", "10115", "a/b"],
    ]
    (tmp_path / "sales" / "notes.txt").write_text("no Parquet")
    assert "notes.txt" in run("table", "import", "it", f"{tmp_path}/sales").err
