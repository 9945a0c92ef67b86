"""Writes src/flaredb/_sync/ from the asyncio client and recipes: python scripts/gen_sync_calls.py [--check]."""

import re
import subprocess
import sys
from pathlib import Path

from ruff.__main__ import find_ruff_bin

PACKAGE = Path(__file__).resolve().parents[1] / "src" / "flaredb"
HAND_WRITTEN = {
    "client/directory/aio_database.py": "client/directory/sync_database.py",
    "client/directory/aio_opening.py": "client/directory/sync_opening.py",
    "client/raw/aio_client.py": "client/raw/sync_client.py",
    "recipes/aio/tasks.py": "recipes/threads.py",
}
"""Files whose synchronous counterpart differs in more than ``await``."""
GENERATED = {
    source: re.sub(r"(?:client/)?(\w+)/aio[_/]", r"_sync/\1/", source)
    for pattern in ("client/*/aio_*.py", "recipes/aio/[a-z]*.py")
    for file in sorted(PACKAGE.glob(pattern))
    if (source := file.relative_to(PACKAGE).as_posix()) not in HAND_WRITTEN
}
REPLACED = (
    (r"\[(\w+) async for \1 in (\w+)\]", r"list(\2)"),
    (r"\basync (def|for|with) ", r"\1 "),
    (r"\bawait whole\(([^()]*)\(\)\)", r"whole(\1)"),
    (r"\bawait whole\(([^()]*)\(([^()]*)\)\)", r"whole(\1, \2)"),
    (r"\n +await asyncio\.sleep\(0\)", ""),
    (r"\bawait ", ""),
    (r"\bCoroutine\[Any, Any, ([^]]+)\]", r"\1"),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
    (r"\bAsync(Typed\w+|Iterator|DictReads|DictWrites|AsMapping)\b", r"\1"),
    (r"\bAsync(Calls|Scan|Pending|Reads|Writes|Watch|Runner|CallOrder)\b", r"Sync\1"),
    (r"\bfrom flaredb\.aio import\b", "from flaredb import"),
    (r"\bStopAsyncIteration\b", "StopIteration"),
    (r"__a(iter|next|enter|exit)__", r"__\1__"),
)


def module_of(file: str) -> str:
    """The name by which a file of the package is imported."""
    return "flaredb." + file.removesuffix(".py").replace("/", ".")


def twin_of(source: str) -> str:
    """The text of the synchronous twin of a file of the package."""
    _, _, text = (PACKAGE / source).read_text(encoding="utf-8").partition('"""\n')
    for pattern, replacement in REPLACED:
        text = re.sub(pattern, replacement, text)
    for original, twin in (GENERATED | HAND_WRITTEN).items():
        text = re.sub(rf"\b{re.escape(module_of(original))}\b", module_of(twin), text)
    # Programs configure logging by the public name, such as flaredb.recipes.lease.
    text = text.replace("getLogger(__name__)", f'getLogger("{module_of(GENERATED[source]).replace("._sync", "")}")')
    text = f'"""Generated from {source} by scripts/gen_sync_calls.py: change that file instead."""\n{text}'
    for command in (["check", "--fix-only", "--quiet"], ["format", "--quiet"]):
        ruff = [find_ruff_bin(), *command, "--stdin-filename", str(PACKAGE / GENERATED[source]), "-"]
        text = subprocess.run(ruff, input=text, capture_output=True, text=True, check=True).stdout
    return text


def main() -> int:
    """Write the twins, or with --check say whether they are up to date."""
    wanted = {PACKAGE / twin: twin_of(source) for source, twin in GENERATED.items()}
    found = {file: file.read_text(encoding="utf-8") for file in PACKAGE.glob("_sync/*/[a-z]*.py")}
    stale = sorted(file for file in wanted | found if wanted.get(file) != found.get(file))
    if stale and "--check" in sys.argv:
        print("run scripts/gen_sync_calls.py: out of date are", *(file.relative_to(PACKAGE) for file in stale))
        return 1
    for file in stale:
        if file in wanted:
            file.write_text(wanted[file], encoding="utf-8")
        else:
            file.unlink()
    return 0


if __name__ == "__main__":
    sys.exit(main())
