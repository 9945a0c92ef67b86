"""Builds the documentation as a site: python scripts/build_site.py [DIRECTORY]; by default into build/site.

The site works as files, without a web server or the internet. Pages keep their places, so links between them work as
they are. Each source file or folder that a page links to gets a page too, because a browser would download the file.
"""

import html
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[1]
PAGES = ROOT / "build" / "pages"
PICTURES = (".svg", ".png")
_LINK = re.compile(r"(?ms:^```.*?^```)|`[^`\n]*`|\]\((?![a-z]+:)([^()\s#]+)([^()\s]*)\)")
"""The path and the anchor of a link within the repository. Code matches too, so that it is passed over."""

_CODE_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{name} - FlareDB</title>
<body style="font-family: sans-serif; margin: 1.5em">
<p><a href="{home}">FlareDB</a> / {name}</p>
<pre>
{content}</pre>
</body>
</html>
"""


def documents() -> Iterator[Path]:
    """Every Markdown file that is a page."""
    yield from ROOT.glob("*.md")
    for folder in ("docs", "specs", "bench", "interop"):
        yield from (ROOT / folder).rglob("*.md")


def page_of(document: Path, linked: set[Path]) -> str:
    """A document's text, whose links to code lead to the code's pages. That code is added to ``linked``."""

    def link(match: re.Match[str]) -> str:
        target, anchor = match.groups()
        if not target or target.endswith((".md", *PICTURES)):
            return match[0]
        linked.add((document.parent / target).resolve())
        return f"]({target.rstrip('/')}.html{anchor})"

    return _LINK.sub(link, document.read_text(encoding="utf-8"))


def write_code_page(path: Path) -> None:
    """Write the page of a source file, or the list of a folder's text files and the page of each."""
    if path.is_dir():
        files = sorted(filter(is_text, path.rglob("*")))
        for file in files:
            write_code_page(file)
        names = (str(file.relative_to(path.parent)) for file in files)
        content = "\n".join(f'<a href="{quote(name)}.html">{html.escape(name)}</a>' for name in names)
    else:
        content = html.escape(path.read_text(encoding="utf-8"))
    home = os.path.relpath(ROOT / "index.html", path.parent)
    page = _CODE_PAGE.format(name=html.escape(str(path.relative_to(ROOT))), home=home, content=content)
    place_of(path.with_name(f"{path.name}.html")).write_text(page, encoding="utf-8")


def is_text(path: Path) -> bool:
    """False for folders, hidden files, bytecode and archives."""
    if not path.is_file() or any(part.startswith((".", "__pycache__")) for part in path.relative_to(ROOT).parts):
        return False
    try:
        path.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        return False
    return True


def place_of(path: Path) -> Path:
    """Where MkDocs looks for a file of the repository. The folder is made."""
    place = PAGES / path.relative_to(ROOT)
    place.parent.mkdir(parents=True, exist_ok=True)
    return place


def main() -> int:
    """Copy the pages, their pictures and their code, then let MkDocs make the site; its exit status."""
    site = Path(sys.argv[1]).resolve() if len(sys.argv) > 1 else ROOT / "build" / "site"
    shutil.rmtree(PAGES, ignore_errors=True)
    linked: set[Path] = set()
    for document in documents():
        place_of(document).write_text(page_of(document, linked), encoding="utf-8")
    for path in linked:
        write_code_page(path)
    for folder in ("docs", "bench"):
        for file in (ROOT / folder).rglob("*"):
            if file.suffix in (*PICTURES, ".css", ".js"):
                shutil.copy(file, place_of(file))
    # With --quiet, MkDocs would not fail on its warnings.
    command = [sys.executable, "-m", "mkdocs", "build", "--config-file", ROOT / "mkdocs.yml", "--site-dir", site]
    built = subprocess.run(command, capture_output=True, text=True, check=False)
    if built.returncode:
        print(built.stdout + built.stderr, file=sys.stderr)
        return built.returncode
    index = site / "search" / "search_index.json"  # a page that is a file can load scripts, but no data
    index.with_suffix(".js").write_bytes(b"showResults(" + index.read_bytes() + b");")
    index.unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main())
