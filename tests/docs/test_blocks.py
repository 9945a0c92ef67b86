"""Every fenced block of README.md and docs/ is run: consoles as typed, settings as read, Python in test_guide.py."""

import re
import time
from pathlib import Path

import pytest

from flaredb.local.ports import PortPicker, claim
from flaredb.local.waiting import pause
from flaredb.server.settings.settings import (
    PD_PEER_PORT_OFFSET,
    PEER_PORT_OFFSET,
    load_pd_settings,
    load_store_settings,
)
from tests.docs.blocks import Block, Command, blocks_of, commands_of, same_shape
from tests.docs.shell import MORE_PD_PORTS, PD_PORT, STATUS_PORTS, STORE_PORTS, Shell, free_ports
from tests.patience import HANG_S
from tests.tidy.sources import ROOT

DOCUMENTS = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md")), *sorted((ROOT / "docs/reference").glob("*.md"))]
SHOWN_BY = "shown by "
LOOKS = re.compile(r"flaredb (status|ctl why .*|ctl (store|region|member leader show)|shell -e regions.*)( --db .*)?")
"""What these show of a cluster that has just started, or changed, may take PD a moment to hear."""

EXACT = re.compile(r"python (first|shop)\.py.*|flaredb (kv get stock/tea|(kv get|table|shell) .*--db \./(data|shop).*)")
"""These print the reader's own data, so their numbers must be as shown too."""

SETTLE_S = 45.0
FIRST_STEPS = (ROOT / "README.md", ROOT / "docs" / "quickstart.md")
"""A new user follows these one after the other, and so does their test."""

LONG = ("security.md", "recovery.md", "pd.md", "operations.md", "cli.md", "raw.md", "regions.md", "data.md")
"""Documents whose commands take long. `make test` leaves them to `make test-all`."""

ON_MACHINES = "deploy.md"
"""The document that test_deploy.py follows."""


def _with(*kinds: str) -> list[Path]:
    return [path for path in DOCUMENTS if any(block.kind in kinds for block in blocks_of(path))]


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_every_block_is_of_a_kind_that_is_run(document: Path) -> None:
    for block in blocks_of(document):
        assert block.kind in ("console", "python", "toml", "text"), f"line {block.line}: a block says what it is"
        if block.how.startswith(SHOWN_BY):
            assert (ROOT / block.how.removeprefix(SHOWN_BY)).exists(), block.how


@pytest.mark.process
@pytest.mark.parametrize(
    "document",
    [
        pytest.param(path, marks=[pytest.mark.thorough] * (path.name in LONG))
        for path in _with("console")
        if path.name != ON_MACHINES and path not in FIRST_STEPS
    ],
    ids=lambda path: path.name,
)
def test_consoles(document: Path, tmp_path: Path) -> None:
    follow(document, Shell(tmp_path), tmp_path)


@pytest.mark.process
@pytest.mark.thorough
def test_the_readme_and_then_the_quickstart_in_one_folder(tmp_path: Path) -> None:
    for document in FIRST_STEPS:
        follow(document, Shell(tmp_path), tmp_path)


def follow(document: Path, shell: Shell, tmp_path: Path) -> None:
    """All blocks run in one shell, as a reader would do it who follows the document."""
    try:
        for block in blocks_of(document):
            if block.kind == "toml":
                (tmp_path / "flaredb.toml").write_text(block.text, encoding="utf-8")
            elif block.how.startswith("file "):
                (tmp_path / block.how.removeprefix("file ")).write_text(block.text, encoding="utf-8")
            elif block.kind == "console" and not block.how.startswith(SHOWN_BY):
                run_block(shell, block)
    finally:
        shell.close()


def run_block(shell: Shell, block: Block) -> None:
    """Run a console block, and compare what it prints with what it shows."""
    if block.how == "replaces":
        shell.interrupt()
    for command in commands_of(block):
        where = f"line {block.line}: {command.text}"
        if block.how in ("stays", "replaces"):
            wrong = _wrong(command, 0, shell.start(command.text, command.shown[-1]))
        elif LOOKS.fullmatch(command.text):
            end_s = time.monotonic() + HANG_S
            while (wrong := _wrong(command, *shell.run(command.text))) and time.monotonic() < end_s:
                pause(0.5)
        else:
            wrong = _wrong(command, *shell.run(command.text))
        assert not wrong, f"{where}: {wrong}"


def _wrong(command: Command, status: int, printed: list[str]) -> str:
    """What is not as shown; "" if all is."""
    shown, wanted = list(command.shown), 0
    if shown and shown[-1].startswith("exit status "):
        wanted = int(shown.pop().removeprefix("exit status "))
    if status != wanted:
        return f"exit status {status}, {printed}"
    if (shown or not printed) and not same_shape(shown, printed, numbers=bool(EXACT.fullmatch(command.text))):
        return "\n".join(["printed:", *printed])
    return ""


@pytest.mark.parametrize("document", _with("toml"), ids=lambda path: path.name)
def test_settings(document: Path, tmp_path: Path) -> None:
    file = tmp_path / "flaredb.toml"
    for block in blocks_of(document):
        if block.kind == "toml":
            file.write_text(block.text, encoding="utf-8")
            (load_pd_settings if block.how == "pd" else load_store_settings)(file, {})


def test_no_server_is_given_a_port_that_another_takes_for_its_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    in_a_row = sorted(PortPicker._shuffled())
    monkeypatch.setattr(PortPicker, "_shuffled", staticmethod(lambda: iter(in_a_row)))
    ports = free_ports()
    used = [ports[port] for port in STATUS_PORTS]
    used += [ports[port] + more for port in (PD_PORT, *MORE_PD_PORTS) for more in (0, PD_PEER_PORT_OFFSET)]
    used += [ports[port] + more for port in STORE_PORTS for more in (0, PEER_PORT_OFFSET)]
    assert len(set(used)) == len(used)
    assert not any(claim(port) for port in used), "another test could be given it"


def test_shapes() -> None:
    assert same_shape(["Ready in 0.62 s."], ["Ready in 1.1 s."])
    assert same_shape(["a", "...", "z"], ["a", "b", "c", "z"])
    assert same_shape(["a", "..."], ["a"])
    assert same_shape(["store 4 is ... away"], ["store 7 is far away"])
    assert not same_shape(["Ready in 0.62 s."], ["Ready soon."])
    assert not same_shape(["a"], ["a", "b"])
    assert same_shape(["2 rows in ..."], ["2 rows in 39 ms"], numbers=True)
    assert not same_shape(["4"], ["3"], numbers=True)
