"""``flaredb table import`` loads files as pandas, R and spreadsheets save them, or names the option that does."""

import json
import shlex
from dataclasses import make_dataclass

import pytest

from tests.cli.test_table import done, load

KEY = "--key-column id"
DAY = f"{KEY} --type day=date"
KG = f"{KEY} --type kg=float"


def rows(name="t"):
    return [json.loads(line) for line in done("export", name, "-").splitlines()]


def imported(rig, text, options=""):
    return load(rig, text, *shlex.split(options), name="t")


@pytest.mark.parametrize(
    ("text", "options", "expected", "said"),
    [
        (",id\n0,a\n", KEY, [{"column1": "0", "id": "a"}], ""),
        (",id,,x\n0,a,1,b\n", f"{KEY} --ignore-column ''", [{"id": "a", "x": "b"}], ""),
        (",id,,x\n,a,,b\n", KEY, [{"id": "a", "x": "b"}], ""),
        ('"","hp"\n"Fiat",66\n', "--key-column ''", [{"column1": "Fiat", "hp": "66"}], ""),
        ("id,x,x,x_2\na,1,2,3\nid,x,x,x_2\n", KEY, [{"id": "a", "x": "1", "x_3": "2", "x_2": "3"}], "is repeated"),
        ("id,kg\na,-9\n", f"{KG} --null kgs=-9", [{"id": "a", "kg": -9}], '--null names "kgs"'),
        ("id,kg\na,-9\n", f"{KG} --null KG=-9", [{"id": "a", "kg": None}], ""),
        ("id\na\n", f"{KEY} --zone at=UTC", [{"id": "a"}], '--zone names "at"'),
        ("id,pin\na,1\n", f"{KEY} --ignore-column pim", [{"id": "a", "pin": "1"}], '--ignore-column names "pim"'),
        ("id,x\n1.0,a\n", f"{KEY} --type id=int", [{"id": 1, "x": "a"}], ""),
        ("id,x\n1.0,a\n", KEY, [{"id": "1.0", "x": "a"}], ""),
        ("id,x\ntotal,1\ntotal,5\n", f"{KEY} --key-column x", [{"id": "total", "x": x} for x in "15"], ""),
        ("id,id\na,b\n", "--key-column id_2", [{"id": "a", "id_2": "b"}], ""),
        ("id,kg\na,NA\nb,#N/A\nc,\\N\n", KG, [{"id": key, "kg": None} for key in "abc"], "taken as no value"),
        ('{"id": "a", "kg": NaN}\n', KG, [{"id": "a", "kg": None}], "taken as no value"),
        ("id,land\nNA,NA\n", KEY, [{"id": "NA", "land": "NA"}], "--null NA"),
        ("id,kg,x\na,-99,-99\n", f"{KG} --null -99", [{"id": "a", "kg": None, "x": ""}], ""),
        ("a;1,5\nb;2\n", "--no-header --key-column column1 --skip 1", [{"column1": "b", "column2": "2"}], ""),
        ("Title,,\nx,y,z\n1,2,3\n", "--line-column n --header-line 2", [{"n": 3, "x": "1", "y": "2", "z": "3"}], ""),
        ("x\na\na\n", "--line-column n", [{"n": 2, "x": "a"}, {"n": 3, "x": "a"}], ""),
        ("id,x,,\na,1\nb,2,,\n", KEY, [{"id": "a", "x": "1"}, {"id": "b", "x": "2"}], ""),
        ("Stock\na;1\n", "--no-header --key-column column1 --skip 1", [{"column1": "a", "column2": "1"}], ""),
        ("a\nb;c\nd\n", "--no-header --key-column column1 --skip 2", [{"column1": "d"}], ""),
        ("Stock\na;1\n", f"{KEY} --columns id,x --skip 1", [{"id": "a", "x": "1"}], ""),
        ('{"id": 1, "x": [1.000000000000000056e-01, 0.10000000000000000555]}\n', KEY, [{"id": 1, "x": [0.1] * 2}], ""),
        ('{"x": 1}\n', "--line-column n", [{"n": 1, "x": 1}], ""),
        ('{"id": 1, "x": [1.50, 0.10000000000000001]}\n', KEY, [{"id": 1, "x": [1.5, 0.1]}], ""),
    ],
)
def test_a_file_loads(rig, text, options, expected, said):
    ran = imported(rig, text, options)
    assert (ran.code, said in ran.err, bool(ran.err)) == (0, True, bool(said)), ran
    assert rows() == expected


@pytest.mark.parametrize(
    ("text", "options", "remedy", "expected"),
    [
        ("id,day\na,7/15/18\n", DAY, "--first-year 1950", ["a", "2018-07-15"]),
        ("id,day\na,3-Feb-49\n", DAY, "--first-year 1900", ["a", "1949-02-03"]),
        ("id,day\na,18-07-15\n", DAY, "--first-year 1950 --date-order ymd", ["a", "2018-07-15"]),
        ("id,kg,x\na,?,?\n", KG, "--null kg=?", ["a", None, "?"]),
        ("a,1\n", KEY, "--columns id,x", ["a", "1"]),
        ("x\nFiat,66\n", "--key-column x --skip 1", "--columns x,hp", ["Fiat", "66"]),
        ("x,y\na,1\n", "", "--line-column n", [2, "a", "1"]),
        ("5.1,a\n", "--line-column n", "--no-header", [1, "5.1", "a"]),
        ("2024,a\n1,b\n", "--line-column n", "--header-line 1", [2, "1", "b"]),
        ("Title\nx;y\na;b\n", "--line-column n", "--header-line 2", [3, "a", "b"]),
        ("id,x\na,1\na,2\n", KEY, "--last-wins", ["a", "2"]),
        ("id,x\nTotal,\n", KEY, "--allow totals", ["Total", ""]),
        ('id\tx\na\t"b"\n', KEY, "--no-quotes", ["a", '"b"']),
        ('id\tx\na\t"b\nc\td"\n', KEY, "--allow quotes", ["a", "b\nc\td"]),
        ('{"id": 1, "x": [0.12345678901234567891]}\n', KEY, "--allow digits", [1, [0.12345678901234568]]),
        ("id,kg\na,9007199254740993\n", KG, "--allow digits", ["a", 2.0**53]),
        ("id,kg\na,-9007199254740993.0\n", KG, "--allow digits", ["a", -(2.0**53)]),
        ('{"id": "a", "kg": 9007199254740993}\n', KG, "--allow digits", ["a", 2.0**53]),
        ("id,x\na,00FF00FF\n", f"{KEY} --type x=bytes", "--allow hex", ["a", "00FF00FF", ["x"]]),
        ("id,day\na,01/02/2024\n", DAY, "--date-order dmy", ["a", "2024-02-01"]),
        ("id;kg\na;1.250\n", KG, "--decimal-mark ,", ["a", 1250]),
        ("a;1,5\n", "--line-column n --no-header", "--delimiter ;", [1, "a", "1,5"]),
    ],
)
def test_an_ambiguous_file_names_its_option(rig, text, options, remedy, expected):
    ran = imported(rig, text, options)
    assert (ran.code, all(option in ran.err for option in remedy.split()[::2])) == (1, True), ran
    assert not list(rig.db)
    assert imported(rig, text, f"{options} {remedy}").code == 0
    assert [list(row.values()) for row in rows()] == [expected]


def test_a_table_that_exists_leaves_out_only_an_unnamed_column_of_row_numbers(rig):
    imported(rig, "id\na\n", KEY)
    assert imported(rig, ",id\n0,b\n1,c\n").code == 0
    for cells in ("Fiat,d", "2024,d", "0,d\n5,e", ",d\nlate,e"):
        assert '--ignore-column "column1"' in imported(rig, f",id\n{cells}\n").err
    assert rows() == [{"id": "a"}, {"id": "b"}, {"id": "c"}]


def test_numbered_lines_do_not_replace_those_of_another_file(rig):
    assert [imported(rig, "x\na\n", "--line-column n").code for _ in range(2)] == [0, 0]
    assert "--line-offset" in imported(rig, "x\nb\n", "--line-column n").err
    imported(rig, "x\nb\n", "--line-column n --line-offset 10")
    assert rows() == [{"n": 2, "x": "a"}, {"n": 12, "x": "b"}]


def test_one_value_that_looks_hexadecimal_leaves_an_export_as_it_is(rig):
    text = "id,x\na,YQ==\nb,12345678\n"
    imported(rig, text, f"{KEY} --type x=bytes")
    assert done("export", "t", "-", "--format", "csv") == text
    assert done("export", "t", "-", "--format", "pgcsv").splitlines()[:2] == ["id,x", "a,\\x61"]
    assert rows()[1] == {"id": "b", "x": "12345678"}


def test_some_columns_are_tried_first_only_if_they_add_rows(rig, monkeypatch):
    prices = rig.db.table("t", make_dataclass("Price", [("id", int), ("name", str), ("kg", int)]), key="id")
    prices.load({"id": n, "name": "a", "kg": 0} for n in range(3))
    monkeypatch.setattr("flaredb.cli.files.importing.BATCH_PAIRS", 1)
    assert "needs a value for name" in imported(rig, "id,kg\n0,5\n3,5\n").err
    assert prices.get(0).kg == 0
    monkeypatch.delattr("flaredb.cli.table.importing.DryRun")
    assert (imported(rig, "id,kg\n0,5\n2,5\n").code, [row["kg"] for row in rows()]) == (0, [5, 0, 5])


def test_a_wrong_type_leaves_no_table_behind(rig):
    text = "id,kg\na,1\nb,1.5\n"
    assert imported(rig, text, f"{KEY} --type kg=int").code == 1
    assert (imported(rig, text, KG).code, [row["kg"] for row in rows()]) == (0, [1, 1.5])
    assert "table drop" in imported(rig, text, f"{KEY} --type kg=int").err


def test_an_unnamed_column_with_late_text_is_stored(rig):
    imported(rig, "id,,x\n" + "".join(f"{n},,x\n" for n in range(1_200)) + "z,late,x\n", KEY)
    assert [row["column2"] for row in rows()[-2:]] == ["", "late"]


BANK = 'Konto;"Giro\nIBAN;DE02 1203\n\nZeitraum;01.01.2024\nSaldo;1.200,50\n' + (
    "Tag;Text;Betrag;Notiz\n05.01.2024;Miete;-800,00\n06.01.2024;Tee;-4,50;bar\n07.01.2024;Lohn;2.000\n"
)


@pytest.mark.parametrize(
    ("key", "top"),
    [("--line-column n", "--header-line 6"), ("--key-column Tag", "--header-line 6"), ("--key-column Tag", "--skip 5")],
)
def test_a_report_with_lines_above_its_header_and_short_rows_loads(rig, key, top):
    text, options = BANK if "header" in top else BANK.replace('"', ""), f"{key} --type Betrag=float --decimal-mark ,"
    assert "--header-line" in imported(rig, text.replace('"', ""), options).err
    assert "--short-rows" in imported(rig, text, f"{options} {top}").err
    assert imported(rig, text, f"{options} {top} --short-rows").code == 0
    assert [(row["Betrag"], row["Notiz"]) for row in rows()] == [(-800, ""), (-4.5, "bar"), (2000, "")]


@pytest.mark.parametrize("skip", [1, 2])
@pytest.mark.parametrize("more", ["", "--type city=str"])
def test_skip_keeps_the_header_although_the_next_row_has_no_digit(rig, skip, more):
    text = "name,city,phone\nada,London,none\nbob,Paris,unknown\n" + "cy,Rome,456\n" * 3
    assert imported(rig, text, f"--line-column n --skip {skip} {more}").code == 0
    assert [row["name"] for row in rows()] == ["ada", "bob", "cy", "cy", "cy"][skip - 1 :]


def test_a_title_as_wide_as_the_header_is_left_out_if_an_option_tells_them_apart(rig):
    imported(rig, "Account,Savings\nDay,Sum\n5.1.,12\n", "--line-column n --header-line 2")
    assert rows() == [{"n": 3, "Day": "5.1.", "Sum": "12"}]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(
    ("kind", "cells", "expected"),
    [
        ("float", ["3.150,25", "2.000"], [3150.25, 2000]),
        ("float", ["1.5", "2,000"], [1.5, 2000]),
        ("decimal", ["0,25", "1,125"], ["0.25", "1.125"]),
        ("int", ["1.234.567", "1.000"], [1234567, 1000]),
        ("date", ["13/01/2024", "02/03/2024"], ["2024-01-13", "2024-03-02"]),
        ("datetime", ["1/13/2024 9:00", "2/3/2024 9:00"], ["2024-01-13T09:00:00", "2024-02-03T09:00:00"]),
    ],
)
def test_a_column_settles_its_spelling_wherever_the_proof_is(rig, monkeypatch, kind, cells, expected, order):
    monkeypatch.setattr("flaredb.cli.files.csv_source.BATCH_ROWS", 1)
    text, options = "x\n" + "".join(f'"{cell}"\n' for cell in cells[::order]), f"--line-column n --type x={kind}"
    for skip in (2, 0):  # also if that line is skipped
        assert imported(rig, text, f"{options} --header-line 1 --skip {skip}").code == 0
        assert [row["x"] for row in rows()] == expected[::order][bool(skip) :]


def test_other_columns_settle_nothing(rig):
    options = f"{KEY} --type a=float --type b=float"
    assert "may mean 1.250 or 1250" in imported(rig, "id;a;b\n1;0,5;1.250\n", options).err
    imported(rig, "id;a;b\n1;0,5;0.25\n", options)
    assert rows() == [{"id": "1", "a": 0.5, "b": 0.25}]
