"""Type checkers know the records of a table."""

import subprocess
import sys

import pytest

from tests.patience import HANG_S
from tests.tidy.sources import ROOT

PROGRAM = """
from dataclasses import dataclass, replace
from typing import assert_type

import flaredb

@dataclass
class Issue:
    number: int
    tags: list[str]

def use(db: flaredb.Database) -> None:
    issues = db.table("issues", Issue, key=("number",), indexes={
        "a": flaredb.Unique("number"), "b": ("number", flaredb.Each("tags")), "c": "number"})
    assert_type(issues, flaredb.Table[Issue])
    assert_type(db.view("a/", "json").table("issues", Issue, key="number").get(1), Issue | None)
    assert_type(issues.index("a").page(limit=5).records, list[Issue])
    assert_type(next(issues.within(db.snapshot()).index("a").scan()), Issue)
    assert_type(issues.within(db.transaction()).update(1, lambda issue: replace(issue, number=2)), Issue | None)
    assert_type(next(issues.watch()).value, Issue | None)
    issues.rewrite("a", lambda text: Issue(len(text.split()), []), old=str, progress=print)
    issues.insert("text")  # type: ignore[arg-type]
    issues.within(db.snapshot()).delete(1)  # type: ignore[attr-defined]

async def use_with_asyncio(db: flaredb.aio.Database) -> None:
    issues = db.table("issues", Issue, key="number")
    assert_type(await issues.index("a").get(1), Issue | None)
    assert_type([issue async for issue in issues.scan()], list[Issue])
"""


@pytest.mark.thorough
def test_mypy_knows_the_records(tmp_path):
    pytest.importorskip("mypy")
    (tmp_path / "program.py").write_text(PROGRAM)
    options = ["--follow-imports=silent", f"--cache-dir={tmp_path / 'cache'}"]
    command = [sys.executable, "-m", "mypy", *options, str(tmp_path / "program.py")]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=HANG_S)
    assert done.returncode == 0, done.stdout
