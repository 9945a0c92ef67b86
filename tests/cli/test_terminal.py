"""No text of another process can command the terminal that it is printed on."""

import json
import re
from pathlib import Path

import pytest

import flaredb.cli
from flaredb.cli.guard import guarded
from flaredb.cli.output import Column, Facts, Prose, Table, show
from flaredb.cli.terminal import visible
from flaredb.model.errors import FlareDBError

EVIL = "\x1b]0;title\x07\x9b31m\u202eeast"
HARMLESS = r"\u001b]0;title\u0007\u009b31m\u202eeast"


def test_what_cannot_be_seen_is_written_out() -> None:
    assert visible(EVIL) == HARMLESS
    assert visible("Zürich 漢\tx\ny") == "Zürich 漢\tx\ny"
    assert visible("\udc80") == r"\udc80", "what could not be printed at all"


@pytest.mark.parametrize("form", ["table", "tsv", "json", "jsonl"])
@pytest.mark.parametrize(
    "view",
    [Table([Column("zone")], [[EVIL]], note=EVIL), Facts([("zone", EVIL)]), EVIL, Prose(EVIL)],
    ids=["table", "facts", "text", "prose"],
)
def test_answers(form: str, view: Table | Facts | str, capsys: pytest.CaptureFixture[str]) -> None:
    show(form, [{"zone": EVIL}], view)
    out = capsys.readouterr().out
    assert visible(out) == out, "nothing is left to escape"
    assert r"\u001b]0;title" in out
    assert r"\u009b31m\u202eeast" in out
    if form == "jsonl":
        assert json.loads(out) == {"zone": EVIL}


def test_errors(capsys: pytest.CaptureFixture[str]) -> None:
    def fail() -> None:
        raise FlareDBError(f"store {EVIL} does not answer")

    assert guarded(fail) == 1
    assert capsys.readouterr().err == f"flaredb: store {HARMLESS} does not answer\n"


def test_everything_is_printed_through_one_module() -> None:
    root = Path(flaredb.cli.__file__).parent
    others = {
        path.relative_to(root).as_posix()
        for path in root.rglob("*.py")
        if re.search(r"click\.echo\(|(?<![\w.])Console\(", path.read_text(encoding="utf-8"))
    }
    assert others == {"terminal.py"}
