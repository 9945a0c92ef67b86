"""Files as people save them: each is imported like the clean one, or the command says what is wrong."""

import gzip
import json
from types import SimpleNamespace

import pytest

from flaredb.cli.files import csv_source
from flaredb.cli.files.flaws import BadLine
from flaredb.values import NESTING_MAX
from tests.cli.reading import pairs_in
from tests.cli.rig import run

PAIRS = {b"rye": b"2,40", b"oat": "crème".encode()}
CLEAN = 'key,value\nrye,"2,40"\noat,crème\n'
SKU = "--key-column sku"
OBJECTS = {b"7": '{"sku":"7","item":"crème"}'.encode()}


def imported(rig, data, options="", form="csv"):
    rig.stdin(data.encode() if isinstance(data, str) else data)
    return rig.kv("import", "-", "--format", form, *options.split())


@pytest.mark.parametrize("value", [b'"json"', b'"x" she said', b'"open'])
def test_a_file_whose_quotes_are_text(value, rig):
    data = b"key\tvalue\na\t%s\nb\t2\n" % value
    assert "--no-quotes" in imported(rig, data, "--dry-run").err
    assert imported(rig, data, "--no-quotes").err == ""
    assert dict(rig.db.scan()) == {b"a": value, b"b": b"2"}
    imported(rig, data, "--no-quotes --key-column key")
    assert json.loads(rig.db[b"a"])["value"] == value.decode()


@pytest.mark.parametrize(
    ("data", "form", "advice"),
    [
        ('{"key": "a", "value": "1"}\n', "csv", "--format jsonl"),
        ('\n{"sku":7,"n":1}\n', "csv", "--format jsonl"),
        ('[{"key": "a", "value": "1"}]\n', "csv", "--format jsonl"),
        ('[\n  {"key": "a", "value": "1"}\n]\n', "csv", "--format jsonl"),
    ],
)
def test_json_in_another_format_is_refused(data, form, advice, rig):
    for options in ("", SKU):
        ran = imported(rig, data, options, form)
        assert (ran.code, advice in ran.err, "--skip 0" in ran.err, list(rig.db.scan())) == (1, True, False, [])


@pytest.mark.parametrize("value", ["x|key|value", '"x\nkey;value\ny"'])
def test_a_value_is_not_taken_for_headings(value, rig):
    imported(rig, f"a,1\nb,{value}\n")
    assert dict(rig.db.scan()) == {b"a": b"1", b"b": value.strip('"').encode()}


def test_the_only_cell_of_a_row_is_not_taken_for_headings(rig):
    imported(rig, "id\nIA\nID\nid\nIL\n", "--key-column id")
    assert list(rig.db.keys()) == [b"IA", b"ID", b"IL", b"id"]


def test_only_the_empty_columns_of_a_sheet_are_left_out(rig):
    imported(rig, ",sku,,item\n,7,,crème\n", SKU)
    assert dict(rig.db.scan()) == OBJECTS
    imported(rig, ",sku,,item\n,7,,crème\nnew,8,,rye\n", SKU)
    assert json.loads(rig.db[b"8"]) == {"column1": "new", "sku": "8", "item": "rye"}


def test_a_key_may_be_json(rig):
    imported(rig, '{"a":1},2\n')
    assert dict(rig.db.scan()) == {b'{"a":1}': b"2"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\r\r\n"])
def test_byte_order_marks_and_line_ends(encoding, end, rig):
    objects = "".join(json.dumps({"key": k.decode(), "value": v.decode()}) + "\n" for k, v in PAIRS.items())
    for form, text in (("csv", CLEAN), ("jsonl", objects)):
        ran = imported(rig, ("\ufeff" + text.replace("\n", end)).encode(encoding), form=form)
        assert (ran.code, ran.err, dict(rig.db.scan())) == (0, "", PAIRS)
        rig.db.delete_range(everything=True)


READ = {
    "semicolons and a decimal comma": ("key;value\nrye;2,40\noat;crème", "", PAIRS, ""),
    "tabs": ("key\tvalue\nrye\t2,40\noat\tcrème\n", "", PAIRS, ""),
    "a named delimiter": ("rye~2,40\noat~crème\n", "--delimiter ~", PAIRS, ""),
    "semicolons without headings": ("rye;2,40\noat;crème\n", "", PAIRS, ""),
    "a sep line": ("sep=,\n" + CLEAN, "", PAIRS, ""),
    "a sep line decides": ("sep=;\r\nrye;2,40\r\n", "", {b"rye": b"2,40"}, ""),
    "the index of pandas": (',key,value\n0,rye,"2,40"\n1,oat,crème\n', "", PAIRS, ""),
    "a skipped title, and no header row": ("Stock\nrye;2,40\noat;crème\n", "--skip 1", PAIRS, ""),
    "a skipped title": ("Stock,\n,\n" + CLEAN, "--skip 1", PAIRS, ""),
    "empty rows": ("\n,\n" + CLEAN + ",\n  \n,,,\n", "", PAIRS, ""),
    "an empty last row": ("key,value\nrye,2\n,\n", "", {b"rye": b"2"}, ""),
    "a wide empty row": ("key,value\n,,,\nrye,2\n", "", {b"rye": b"2"}, ""),
    "an empty column": (CLEAN.replace("\n", ",\n"), "", PAIRS, ""),
    "spaces after commas": ('key, value\nrye, "2,40"\noat, crème\n', "", PAIRS, ""),
    "joined files": (CLEAN.replace("oat", '\ufeff"Key","Value"\noat'), "", PAIRS, "line 3: the header row is repeated"),
    "headings among sorted rows": ("key,value\nb,1\nkey,value\nc,2\n", "", {b"b": b"1", b"c": b"2"}, "repeated"),
    "one more column": ("key,value,by\nrye,2,me\n", "--ignore-column by", {b"rye": b"2"}, ""),
    "other headings": ("sku,item\n7,oat\n", "--no-header", {b"sku": b"item", b"7": b"oat"}, ""),
    "numbered keys": ("bin/9,rye\nbin/10,oat\n", "", {b"bin/9": b"rye", b"bin/10": b"oat"}, ""),
    "a rounded number": ("key,value\n4.00638E+12,oat\n", "", {b"4.00638E+12": b"oat"}, ""),
    "totals": ("key,value\nrye,2\nTotal,2\n", "--allow totals", {b"rye": b"2", b"Total": b"2"}, ""),
    "a last key total in a sorted file": ("key,value\nrye,2\ntotal,7\n", "", {b"rye": b"2", b"total": b"7"}, ""),
    "UTF-16 without a mark": (CLEAN.encode("utf-16-le"), "", PAIRS, ""),
    "a named header row": ("Stock\n" + CLEAN, "--header-line 2", PAIRS, ""),
    "objects with semicolons": ("sku;item\n7;crème\n", SKU, OBJECTS, ""),
    "objects with an empty row": ("sku,item\n7,crème\n,\n", SKU, OBJECTS, ""),
    "objects with spaces": ("sku, item\n7, crème\n", SKU, OBJECTS, ""),
    "objects with spaces kept": ("sku, a\n7, b\n", f"{SKU} --plain", {b"7": b'{"sku":"7"," a":" b"}'}, ""),
    "objects with headings twice": ("sku,item\nsku,item\n7,crème\n", SKU, OBJECTS, "repeated"),
    "objects with mixed line ends": ("sku,item\n7,crème\r\n", SKU, OBJECTS, ""),
    "data like a sep line": ("a,sku\nsep=,;\n", SKU, {b";": b'{"a":"sep=","sku":";"}'}, ""),
    "a header in another case": ("item;SKU\noat;7\n", SKU, {b"7": b'{"item":"oat","SKU":"7"}'}, ""),
    "the exact header first": ("SKU,sku\n6,7\n", SKU, {b"7": b'{"SKU":"6","sku":"7"}'}, ""),
    "a cell like the key's name": ("SKU,of\n7,sku\n", SKU, {b"7": b'{"SKU":"7","of":"sku"}'}, ""),
    "the same in skipped rows": ("SKU,of\n6,sku\n7,a\n", f"{SKU} --skip 2", {b"7": b'{"SKU":"7","of":"a"}'}, ""),
    "labels above the header": ("SKU,Name\nsku,item\n7,crème\n", f"{SKU} --header-line 2", OBJECTS, ""),
    "a rounded key in another case": ("a,SKU\nx,7.0\n", SKU, {b"7.0": b'{"a":"x","SKU":"7.0"}'}, ""),
    "many delimiters in quotes": ('key,value\na,"""' + "," * 200_000 + '"\n', "", {b"a": b'"' + b"," * 200_000}, ""),
    "objects in UTF-16": ("sku,item\n7,crème\n".encode("utf-16"), SKU, OBJECTS, ""),
    "objects in cp1252": ("sku,item\n7,crème\n".encode("cp1252"), f"{SKU} --encoding cp1252", OBJECTS, ""),
}


@pytest.mark.thorough
@pytest.mark.parametrize(("data", "options", "rows", "note"), READ.values(), ids=READ)
def test_a_file_is_read(data, options, rows, note, rig):
    dry = imported(rig, data, options + " --dry-run")
    assert list(rig.db) == []
    ran = imported(rig, data, options)
    assert (ran.code, dict(rig.db.scan()), ran.err) == (0, rows, dry.err)
    assert note in ran.err if note else not ran.err


REFUSED = {
    "a title": ("Stock,\n" + CLEAN, "", "line 2: this looks like the header row"),
    "a title above objects": ("Stock\nof May\n\nsku;item\n7;oat\n", SKU, "--header-line 4"),
    "a column twice": ("sku,fax,fax\n7,x,y\n", SKU, 'two columns are named "fax"'),
    "another name": ("SKU no;Item\n7;oat\n", SKU, 'no "sku", only SKU no, Item'),
    "two spellings": ("SKU;Sku\n7;8\n", SKU, '"SKU" and "Sku"'),
    "a title in another case": ("SKU\nsku;item\n7;oat\n", SKU, "--header-line 2"),
    "a title above another case": ("Stock\nSKU;item\n7;oat\n", SKU, "--header-line 2"),
    "two possible delimiters": ("rye;2,40\n", "", "commas or semicolons"),
    "the same below skipped headings": ("item;price\nrye;big;2,40\n", "--skip 1", "3 columns, not 2"),
    "cp1252": ("sku,item\n7,crème\n".encode("cp1252"), SKU, "--encoding cp1252"),
    "cp1252 in skipped headings": ("sku,qté\n7,1\n".encode("cp1252"), f"{SKU} --skip 1", "--encoding"),
    "skipped labels above the header": ("SKU,Name\nsku,item\n7,oat\n", f"{SKU} --skip 1", "--header-line 2"),
    "one more column": ("key,value,by\nrye,2,me\n", "", "--ignore-column"),
    "other headings": ("sku,item\n7,oat\n", "", "--no-header"),
    "totals": ("key,value\nrye,2\nTotal,7\n", "", "--allow totals"),
    "totals in a sorted file": ("key,value\noat,1\nrye,2\ntotal,3\n", "", "--allow totals"),
    "a repeated key": (CLEAN + "rye,3\n", "", "line 4: line 2 has the same key"),
    "a wrong encoding": (CLEAN.encode("utf-8-sig"), "--encoding cp1252", "byte order mark says utf-8"),
    "a cut character": ("key,value\nrye,2".encode("utf-16")[:-1], "", "line 2: this is not valid UTF-16"),
    "endless columns": ("key,value\n" + "," * 100_000, "", "more than 100,000 columns"),
    "the same behind a quoted cell": ('key,value\n"a",' + "," * 100_000, "", "more than 100,000 columns"),
    "the same over many lines": ("key,value\n" + ('"\n"' + "," * 999) * 101, "", "more than 100,000 columns"),
    "the same behind a stray quote": ('key,value\na"b' + "," * 100_000, "", "more than 100,000 columns"),
    "gzip": (gzip.compress(CLEAN.encode()), "", "gzip"),
    "a missing key": ("key;value\n;2\n", "", "the key is empty"),
    "mixed line ends": ("key,value\nrye,2\roat,\n", "", "one kind of line end"),
    "headings in another order": ("key;value\nvalue;key\n2;rye\n", "", "looks like a header row"),
    "two literals": ("key,value\nrye,\"b'x', b'y'\"\n", "", "is not a value"),
    "text after a literal": ("key,value\nrye,b'x' # y\n", "", "is not a value"),
}


@pytest.mark.thorough
@pytest.mark.parametrize(("data", "options", "cause"), REFUSED.values(), ids=REFUSED)
def test_a_file_is_refused(data, options, cause, rig):
    ran = imported(rig, data, options)
    assert (ran.code, list(rig.db)) == (1, [])
    assert cause in ran.err


@pytest.mark.parametrize(
    ("options", "cause"),
    [("--key sku", "--key-column sku"), ("--encoding hex", "cp1252"), ("--delimiter ;;", "one character")],
)
def test_wrong_options(options, cause, rig):
    ran = imported(rig, CLEAN, options)
    assert (ran.code, cause in ran.err) == (2, True)


def test_a_field_of_json_in_another_case(rig):
    ran = imported(rig, '{"SKU":7}\n{"Sku":1,"sku":8}\n{"SKU":9,"Sku":2}\n', SKU, "jsonl")
    assert (list(rig.db.keys()), 'line 3: "sku" could mean "SKU" and "Sku"' in ran.err) == ([], True)


@pytest.mark.parametrize(
    ("text", "options", "rows"),
    [
        ("key;value\nrye;2,40\noat;crème\n", "", PAIRS),
        (CLEAN, "", PAIRS),
        ("sep=;\nrye;2,40\noat;crème\n", "", PAIRS),
        ("sku,item\n7,crème\n", SKU, OBJECTS),
        ("a,b\t1\nc,d\t2\n", "", {b"a,b": b"1", b"c,d": b"2"}),
        ("sku\n7,5\n", SKU, {b"7,5": b'{"sku":"7,5"}'}),
    ],
)
def test_the_delimiter_of_a_tsv_is_detected_and_tabs_win(text, options, rows, rig, tmp_path):
    (tmp_path / "stock.tsv").write_text(text, encoding="utf-8")
    ran = rig.kv("import", str(tmp_path / "stock.tsv"), *options.split())
    assert (ran.code, dict(rig.db.scan())) == (0, rows)


@pytest.mark.thorough
@pytest.mark.parametrize("start", [b'"b"', b'"a\n"'])
def test_endless_columns_are_never_collected(start, monkeypatch):
    class Watched:
        def __init__(self, *arguments, **options):
            self.rows = reader(*arguments, **options)

        line_num = property(lambda self: self.rows.line_num)

        def __iter__(self):
            for row in self.rows:
                assert len(row) < 2_000_000
                yield row

    reader = csv_source.csv.reader
    monkeypatch.setattr(csv_source, "csv", SimpleNamespace(**vars(csv_source.csv) | {"reader": Watched}))
    with pytest.raises(BadLine, match=r"line 2: .*more than 100,000 columns"):
        pairs_in(b"key,value\n" + start + b"," * 2_000_000 + b"\nc,1\n", "csv")


def test_numbers_keep_their_digits(rig):
    line = '{"sku": 98765432109876543210, "n": [98765432109876543.210, 1e999, -0, ' + "9" * 5000 + "]}\n"
    assert imported(rig, line, SKU, "jsonl").code == 0
    assert dict(rig.db.scan()) == {b"98765432109876543210": line.replace(" ", "").strip().encode()}
    assert rig.kv("export", "-", "--objects").out == line


def test_json_that_would_lose_a_field_or_is_too_deep(rig):
    assert '"n" is there twice' in imported(rig, '{"sku":1,"o":{"n":1,"n":2}}', SKU, "jsonl").err
    for depth, code in ((NESTING_MAX - 1, 0), (NESTING_MAX, 1), (200_000, 1)):
        ran = imported(rig, '{"sku":1,"n":' + "[" * depth + "]" * depth + "}", SKU, "jsonl")
        assert (ran.code, f"more than {NESTING_MAX} deep" in ran.err) == (code, bool(code))


@pytest.mark.thorough
def test_an_open_quote_does_not_read_on_forever(monkeypatch):
    monkeypatch.setattr(csv_source, "LINE_BYTES_MAX", 200_000)
    with pytest.raises(BadLine, match=r"line 2,0.* 200,000 characters; check the quotes and line ends from line 2 on"):
        pairs_in(b'key,value\na,"\n' + (b"x" * 99 + b"\n") * 3_000, "csv")


SETTING = '[log]\nlevel = "error"\n'


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_configuration_from_windows(encoding, tmp_path):
    (tmp_path / "s.toml").write_bytes(SETTING.replace("\n", "\r\n").encode(encoding))
    assert "log.level\terror" in run("config", "show", str(tmp_path / "s.toml"), "--diff").out


BAD_SETTINGS = {
    "no-break space": SETTING.replace("= ", "=\xa0").encode(),
    "left double quotation mark": SETTING.replace('"', "\u201c").encode(),
    "line 3 is not in UTF-8": (SETTING + "# crème").encode("cp1252"),
    "UTF-16": SETTING.encode("utf-16-le"),
    "single quotes": rb'dir = "C:\data"',
    "nested more than": b"a = " + b"[" * 5000,
    "32 deep": b"a." * 100_000 + b"a = 1",
}


@pytest.mark.parametrize("cause", BAD_SETTINGS)
def test_a_configuration_is_refused_with_its_cause(cause, tmp_path):
    (tmp_path / "s.toml").write_bytes(BAD_SETTINGS[cause])
    ran = run("config", "check", str(tmp_path / "s.toml"))
    assert (ran.code, cause in ran.err) == (2, True)
