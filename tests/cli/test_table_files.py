"""``flaredb table import`` loads files as pandas, R and spreadsheets save them, or names the option that does."""

from __future__ import annotations

import json
import re
import shlex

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
        (",id\n0,a\n", KEY, [{"column1": "0", "id": "a"}], 'called "column1"'),
        (",id,,x\n0,a,1,b\n", f"{KEY} --ignore-column ''", [{"id": "a", "x": "b"}], ""),
        (",id,,x\n,a,,b\n", KEY, [{"id": "a", "x": "b"}], ""),
        ('"","hp"\n"Fiat",66\n', "--key-column ''", [{"column1": "Fiat", "hp": "66"}], ""),
        ("id,x,x,x_2\na,1,2,3\nid,x,x,x_2\n", KEY, [{"id": "a", "x": "1", "x_3": "2", "x_2": "3"}], '"x_3"'),
        ("id,kg\na,-9\n", f"{KG} --null kgs=-9", [{"id": "a", "kg": -9}], '--null names "kgs"'),
        ("id,kg\na,-9\n", f"{KG} --null KG=-9", [{"id": "a", "kg": None}], ""),
        ("id\na\n", f"{KEY} --zone at=UTC", [{"id": "a"}], '--zone names "at"'),
        ("id,pin\na,1\n", f"{KEY} --ignore-column pim", [{"id": "a", "pin": "1"}], '--ignore-column names "pim"'),
        ("id,x\n1.0,a\n", f"{KEY} --type id=int", [{"id": 1, "x": "a"}], ""),
        ("id,x\n1.0,a\n", KEY, [{"id": "1.0", "x": "a"}], "with its decimal point"),
        ("id,id\na,b\n", "--key-column id_2", [{"id": "a", "id_2": "b"}], '"id_2"'),
        ("id,kg\na,NA\nb,#N/A\nc,\\N\n", KG, [{"id": key, "kg": None} for key in "abc"], "taken as no value"),
        ('{"id": "a", "kg": NaN}\n', KG, [{"id": "a", "kg": None}], "taken as no value"),
        ("id,land\nNA,NA\n", KEY, [{"id": "NA", "land": "NA"}], "--null NA"),
        ("id,kg,x\na,-99,-99\n", f"{KG} --null -99", [{"id": "a", "kg": None, "x": ""}], ""),
        ("a;1,5\nb;2\n", "--no-header --key-column column1 --skip 1", [{"column1": "b", "column2": "2"}], ""),
        ("Title,,\nx,y,z\n1,2,3\n", "--line-column n --skip 1", [{"n": 3, "x": "1", "y": "2", "z": "3"}], ""),
        ("x\na\na\n", "--line-column n", [{"n": 2, "x": "a"}, {"n": 3, "x": "a"}], ""),
        ('{"x": 1}\n', "--line-column n", [{"n": 1, "x": 1}], ""),
        ("5.1,a\n4.9,b\n", "--line-column n", [{"n": 2, "5.1": "4.9", "a": "b"}], "--no-header"),
        ("id,x\na,1\na,2\n", KEY, [{"id": "a", "x": "2"}], "--line-column"),
        ('{"id": 1, "x": [0.12345678901234567891]}\n', KEY, [{"id": 1, "x": [0.12345678901234568]}], "loses digits"),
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
        ("x\nFiat,66\n", "--key-column x", "--columns x,hp --skip 1", ["Fiat", "66"]),
        ("x,y\na,1\n", "", "--line-column n", [2, "a", "1"]),
        ("a;1,5\n", "--line-column n --no-header", "--delimiter ;", [1, "a", "1,5"]),
    ],
)
def test_an_ambiguous_file_names_its_option(rig, text, options, remedy, expected):
    ran = imported(rig, text, options)
    assert (ran.code, all(option in ran.err for option in remedy.split()[::2])) == (1, True), ran
    assert imported(rig, text, f"{options} {remedy}").code == 0
    assert [list(row.values()) for row in rows()] == [expected]


def test_a_table_that_exists_leaves_out_only_an_unnamed_column_of_row_numbers(rig):
    imported(rig, "id\na\n", KEY)
    assert "is left out" in imported(rig, ",id\n0,b\n").err
    assert "--ignore-column" in imported(rig, ",id\nFiat,c\n").err
    assert rows() == [{"id": "a"}, {"id": "b"}]
    assert "--ignore-column column1" in imported(rig, ",id\n" + ",a\n" * 100 + "late,b\n").err


def test_numbered_lines_do_not_replace_those_of_another_file(rig):
    assert [imported(rig, "x\na\n", "--line-column n").code for _ in range(2)] == [0, 0]
    assert "--line-offset" in imported(rig, "x\nb\n", "--line-column n").err
    imported(rig, "x\nb\n", "--line-column n --line-offset 10")
    assert rows() == [{"n": 2, "x": "a"}, {"n": 12, "x": "b"}]


def test_a_wrong_type_is_corrected_by_a_drop(rig):
    text = "id,kg\na,1\nb,1.5\n"
    assert "table drop" in imported(rig, text, f"{KEY} --type kg=int").err
    assert "table drop" in imported(rig, text, KG).err
    done("drop", "t", "--yes")
    assert (imported(rig, text, KG).code, [row["kg"] for row in rows()]) == (0, [1, 1.5])


def test_an_unnamed_column_with_late_text_is_stored_only_from_the_start(rig):
    ran = imported(rig, "id,,x\n" + "".join(f"{n},,x\n" for n in range(120)) + "z,late,x\n", KEY)
    assert "table drop`, and import the whole file again with --type column2=str" in ran.err


BANK = 'Konto;"Giro\nIBAN;DE02 1203\n\nZeitraum;01.01.2024\nSaldo;1.200,50\n' + (
    "Tag;Text;Betrag;Notiz\n05.01.2024;Miete;-800,00\n06.01.2024;Tee;-4,50;bar\n07.01.2024;Lohn;2.000\n"
)


@pytest.mark.parametrize("key", ["--line-column n", "--key-column Tag"])
@pytest.mark.parametrize("top", ["--header-line 6", "--skip 5"])
def test_a_report_with_lines_above_its_header_and_short_rows_loads(rig, key, top):
    text, options = BANK if "header" in top else BANK.replace('"', ""), f"{key} --type Betrag=float --decimal-mark ,"
    assert "--skip 5" in imported(rig, text.replace('"', ""), options).err
    assert "--short-rows" in imported(rig, text, f"{options} {top}").err
    assert imported(rig, text, f"{options} {top} --short-rows").code == 0
    assert [(row["Betrag"], row["Notiz"]) for row in rows()] == [(-800, ""), (-4.5, "bar"), (2000, "")]


@pytest.mark.parametrize("skip", [1, 2])
@pytest.mark.parametrize("more", ["", "--type city=str"])
def test_skip_keeps_the_header_although_the_next_row_has_no_digit(rig, skip, more):
    text = "name,city,phone\nada,London,none\nbob,Paris,unknown\n" + "cy,Rome,456\n" * 3
    assert "skipped line is taken" in imported(rig, text, f"--line-column n --skip {skip} {more}").err
    assert [row["name"] for row in rows()] == ["ada", "bob", "cy", "cy", "cy"][skip - 1 :]


def test_a_corrected_line_does_not_become_the_header(rig):
    text, options = "name,age\nAda,36\nBob,{}\nEve,41\nMax,29\n", "--line-column n --type age=int"
    assert "go on with --skip 2" in imported(rig, text.format("30-40"), options).err
    assert imported(rig, text.format("NA"), f"{options} --skip 2").code == 0
    assert [row["age"] for row in rows()] == [36, None, 41, 29]


@pytest.mark.parametrize("options", ["--header-line 2", "--skip 1 --type Sum=str"])
def test_a_title_as_wide_as_the_header_is_left_out_if_an_option_tells_them_apart(rig, options):
    imported(rig, "Account,Savings\nDay,Sum\n5.1.,12\n", f"--line-column n {options}")
    assert rows() == [{"n": 3, "Day": "5.1.", "Sum": "12"}]


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        ('id,kg\na,"3.150,25"\nb,bad\nc,"2.000"\n', KG, [3150.25, 2000]),
        ('id,kg\na,1.5\nb,bad\nc,"2,000"\n', KG, [1.5, 2000]),
        ("id,day\na,13/01/2024\nb,bad\nc,02/03/2024\n", DAY, ["2024-01-13", "2024-03-02"]),
        ("id,kg,x\na,bad,x\nb,NA,y\nc,1,z\nd,2,z\n", "--line-column n --type kg=int", ["y", "z", "z"]),
        ('id,n,kg\na,1,1\nb,"1,5",1\nc,1,1.250\n', f"{KG} --type n=int", [1, 1.25]),  # nothing from a bad line
        ("Title;x\nid;kg\n1;1\n2;bad\n3;3\n", "--line-column n --type kg=int --skip 1", [1, 3]),
    ],
)
def test_an_import_that_goes_on_as_advised_keeps_what_it_has_inferred(rig, text, options, expected):
    advice = re.search(r"leave out .* with (--skip .*)", imported(rig, text, options).err)[1]
    assert imported(rig, text, f"{options} {advice}").code == 0
    assert [list(row.values())[-1] for row in rows()] == expected


@pytest.mark.parametrize(
    ("text", "options", "expected"),
    [
        ('id,kg\na,"3,5"\nb,bad\nc,bad\nd,2.000\n', KG, [3.5, 2000]),
        ("id,day\na,13/01/2024\nb,bad\nc,bad\nd,02/03/2024\n", DAY, ["2024-01-13", "2024-03-02"]),
        ("Title;x\nid;kg\n1;1\n2;bad\n3;bad\n4;4\n", "--line-column n --type kg=int --skip 1", [1, 4]),
    ],
)
def test_the_advice_after_a_second_error_repeats_that_after_the_first(rig, text, options, expected):
    advice = ""
    for _ in range(2):
        advice = re.search(r"leave out .* with (--skip .*)", imported(rig, text, f"{options} {advice}").err)[1]
    assert imported(rig, text, f"{options} {advice}").code == 0
    assert [list(row.values())[-1] for row in rows()] == expected
