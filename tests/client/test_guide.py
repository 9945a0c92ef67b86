"""The code in README.md and the guides runs, and prints what its comments say."""

import contextlib
import io
import re
import sys
import warnings
from pathlib import Path
from types import ModuleType

import pytest

import flaredb
from flaredb.integrations.opentelemetry import FlareDBInstrumentor
from flaredb.testing import Cluster
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.process
_BLOCK = re.compile(r"^```python\n(.*?)^```", re.MULTILINE | re.DOTALL)
_PRINTED = re.compile(r"^ *print\(.*\)  # (.*)$|^# (b?'.*|\(.*)$", re.MULTILINE)


def blocks(document: Path) -> list[str]:
    return [match[1] for match in _BLOCK.finditer(document.read_text(encoding="utf-8"))]


GUIDES = [
    ROOT / "README.md",
    *(ROOT / f"docs/{name}.md" for name in ("transactions", "modelling", "designs", "recipes", "compatibility")),
    *(ROOT / f"docs/reference/{name}.md" for name in ("client", "tables", "recipes", "raw")),
    pytest.param(ROOT / "docs/data.md", marks=pytest.mark.thorough),
]


@pytest.mark.parametrize("document", GUIDES, ids=lambda path: str(path.relative_to(ROOT)))
def test_the_code_runs(
    document: Path, shared_cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    shared_cluster.heal()
    for db in (shared_cluster.connect(), flaredb.open(shared_cluster.url)):
        with db:
            db.delete_range(everything=True, timeout=30)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAREDB_URL", shared_cluster.url)
    module = ModuleType(document.name)
    monkeypatch.setitem(sys.modules, document.name, module)  # where dataclasses look for their annotations
    names = module.__dict__
    found = blocks(document)
    assert found
    with warnings.catch_warnings(), contextlib.ExitStack() as stack:
        stack.callback(FlareDBInstrumentor().uninstrument)  # the guide switches tracing on for the whole process
        # The guide opens clients without closing them, to be short.
        warnings.simplefilter("ignore", ResourceWarning)
        for code in found:
            printed = io.StringIO()
            with contextlib.redirect_stdout(printed):
                exec(compile(code, str(document), "exec", dont_inherit=True), names)
            expected = [one or other for one, other in _PRINTED.findall(code)]
            assert printed.getvalue().splitlines() == expected, code
        for name in ("db", "client"):
            client = names.pop(name, None)
            if client is not None:
                client.close()  # type: ignore[attr-defined]
        names.clear()


def test_the_fixtures_of_the_guide(flaredb_database: object, flaredb_cluster: Cluster) -> None:
    names: dict[str, object] = {}
    exec(blocks(ROOT / "docs/reference/client.md")[-1], names)
    names["test_my_program"](flaredb_database, flaredb_cluster)  # type: ignore[operator]
    flaredb_cluster.heal()
