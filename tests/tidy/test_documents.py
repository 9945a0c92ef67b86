"""What the documents point to exists."""

import re
from pathlib import Path

import pytest

from tests.tidy.sources import ROOT

_FENCE = re.compile(r"^(```|~~~).*?^\1", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"\[[^\]]*\]\(([^()\s]+)\)")
_HEADING = re.compile(r"^#{1,6} (.+)$", re.MULTILINE)
_NAMED_PAGE = re.compile(r"(docs/[\w/-]+\.md)(?:#([\w-]+)|, ([A-Z][\w ]+))?")
_FACTS = ROOT / "specs" / "004-multi-raft" / "research.md"
_NUMBER = r"\d+(?:\.\d+)?[a-z]?"
_CITED_FACTS = re.compile(rf"wire\s+facts\s+({_NUMBER}(?:(?:,|\s+and)\s+{_NUMBER})*)")


def _documents() -> list[Path]:
    """Every Markdown file that people wrote for the project."""
    return sorted(
        [*ROOT.glob("*.md"), *(file for folder in ("docs", "specs", "bench") for file in (ROOT / folder).rglob("*.md"))]
    )


def _anchors(document: Path) -> set[str]:
    """The anchors that GitHub makes of a document's headings."""
    text = _FENCE.sub("", document.read_text(encoding="utf-8"))
    return {re.sub(r"[^\w\- ]", "", heading.strip().lower()).replace(" ", "-") for heading in _HEADING.findall(text)}


@pytest.mark.parametrize("document", _documents(), ids=lambda file: str(file.relative_to(ROOT)))
def test_links_lead_somewhere(document: Path) -> None:
    text = _FENCE.sub("", document.read_text(encoding="utf-8"))
    dead = []
    for link in _LINK.findall(text):
        if re.match(r"[a-z]+:", link):
            continue
        path, _, anchor = link.partition("#")
        target = (document.parent / path).resolve() if path else document
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in _anchors(target)):
            dead.append(link)
    assert not dead


@pytest.mark.parametrize("document", _documents(), ids=lambda file: str(file.relative_to(ROOT)))
def test_make_targets_exist(document: Path) -> None:
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    text = document.read_text(encoding="utf-8")
    code = [match[0] for match in _FENCE.finditer(text)] + re.findall(r"`[^`\n]+`", text)
    named = {target for part in code for target in re.findall(r"^[`$ ]*make ([a-z-]+)", part, re.MULTILINE)}
    assert named <= targets


@pytest.mark.parametrize("document", _documents(), ids=lambda file: str(file.relative_to(ROOT)))
def test_files_named_in_code_quotes_exist(document: Path) -> None:
    """`store/ready.py` and the like: paths below the package or the repository."""
    text = _FENCE.sub("", document.read_text(encoding="utf-8"))
    named = set(re.findall(r"`([a-z_][\w./-]*/[\w.-]+\.(?:py|proto|md|sh|toml|txt))`", text))
    roots = (ROOT, ROOT / "src" / "flaredb", document.parent)
    assert not [path for path in sorted(named) if not any((root / path).exists() for root in roots)]


@pytest.mark.parametrize("document", _documents(), ids=lambda file: str(file.relative_to(ROOT)))
def test_no_merge_is_left_unfinished(document: Path) -> None:
    assert not re.search(r"^(<{7}|>{7})( |$)", document.read_text(encoding="utf-8"), re.MULTILINE)


def test_cited_wire_facts_exist() -> None:
    """Each "wire facts 3.5" in code and documents names a numbered section of research.md."""
    sections = set(re.findall(rf"^#+ ({_NUMBER}) ", _FACTS.read_text(encoding="utf-8"), re.MULTILINE))
    sources = [file for folder in ("src", "tests", "scripts", "bench") for file in (ROOT / folder).rglob("*.py")]
    cited = [
        (str(file.relative_to(ROOT)), number)
        for file in [*sources, *_documents()]
        for group in _CITED_FACTS.findall(file.read_text(encoding="utf-8"))
        for number in re.findall(_NUMBER, group)
    ]
    assert cited, "no citation was found: the pattern is wrong"
    assert not [(file, number) for file, number in cited if number not in sections]


def test_pages_and_sections_named_in_messages_exist() -> None:
    """A section follows its page as an anchor, or as a heading after a comma."""
    files = [*(ROOT / "src").rglob("*.py"), *(ROOT / "src").rglob("*.js"), *(ROOT / "deploy").rglob("*")]
    named = {
        (page, anchor or heading.strip().lower().replace(" ", "-"))
        for file in filter(Path.is_file, files)
        for page, anchor, heading in _NAMED_PAGE.findall(file.read_text(encoding="utf-8", errors="replace"))
    }
    assert any(anchor for _, anchor in named), "no section was found: the pattern is wrong"
    assert not [page for page, _ in named if not (ROOT / page).exists()]
    assert not [(page, anchor) for page, anchor in named if anchor and anchor not in _anchors(ROOT / page)]
