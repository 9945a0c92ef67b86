"""Writes the synchronous twins of the asyncio client's files: python scripts/gen_sync_calls.py [--check]."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from ruff.__main__ import find_ruff_bin

CLIENT = Path(__file__).resolve().parents[1] / "src" / "flaredb" / "client"
TWINS = {
    "calls/aio_data.py": "calls/sync_data.py",
    "calls/aio_dict_calls.py": "calls/sync_dict_calls.py",
    "calls/aio_paging.py": "calls/sync_paging.py",
    "calls/aio_scan.py": "calls/sync_scan.py",
    "database/aio_database.py": "database/sync_database.py",
    "database/aio_opening.py": "database/sync_opening.py",
    "database/aio_watch.py": "database/sync_watch.py",
    "raw/aio_calls.py": "raw/sync_calls.py",
    "raw/aio_typed.py": "raw/sync_typed.py",
    "raw/aio_watch.py": "raw/sync_watch.py",
    "txn/aio_runner.py": "txn/sync_runner.py",
    "txn/aio_transaction.py": "txn/sync_transaction.py",
    **{f"tables/{file.name}": f"tables/sync{file.name[3:]}" for file in CLIENT.glob("tables/aio_*.py")},
    **{f"views/{file.name}": f"views/{file.name.replace('aio_', 'sync_')}" for file in CLIENT.glob("views/aio_*.py")},
    **{
        f"../recipes/aio/{file.name}": f"../recipes/{file.name}"
        for file in CLIENT.parent.glob("recipes/aio/*.py")
        if file.stem not in ("__init__", "tasks")
    },
}
REPLACED = (
    (r"\basync def ", "def "),
    (r"\[(\w+) async for \1 in (\w+)\]", r"list(\2)"),
    (r"\basync for ", "for "),
    (r"\btables\.aio_", "tables.sync_"),
    (r"\baio_(opening|paging)\b", r"sync_\1"),
    (r"\bawait whole\(([^()]*)\(\)\)", r"whole(\1)"),
    (r"\bawait whole\(([^()]*)\(([^()]*)\)\)", r"whole(\1, \2)"),
    (r"\n +await asyncio\.sleep\(0\)", ""),
    (r"\bawait ", ""),
    (r"\bAsync(Typed\w+)", r"\1"),
    (r"\bCoroutine\[Any, Any, ([^]]+)\]", r"\1"),
    (r"\brecipes\.aio\.tasks\b", "recipes.threads"),
    (r"\brecipes\.aio\.", "recipes."),
    (r"\basync with ", "with "),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
    (
        r"\bAsync(Iterator|Calls|Scan|Pending|Reads|Writes|Watch|Runner|CallOrder|DictReads|DictWrites)\b",
        r"Sync\1",
    ),
    (r"\bSync(DictReads|DictWrites)\b", r"\1"),
    (r"\bAsyncAsMapping\b", "AsMapping"),
    (r"\baio_dict_calls\b", "sync_dict_calls"),
    (r"\bSyncIterator\b", "Iterator"),
    (r"\bStopAsyncIteration\b", "StopIteration"),
    (r"__a(iter|next|enter|exit)__", r"__\1__"),
    (r"\baio_(scan|calls|data|watch|runner|transaction|client|typed|view|viewing|database)\b", r"sync_\1"),
)


def twin_of(name: str) -> str:
    """The text of the synchronous twin of a file in client/."""
    text = (CLIENT / name).read_text(encoding="utf-8")
    for pattern, replacement in REPLACED:
        text = re.sub(pattern, replacement, text)
    _, _, rest = text.partition('"""\n')
    source = name.removeprefix("../recipes/")
    text = f'"""Generated from {source} by scripts/gen_sync_calls.py: change that file and run the script."""\n{rest}'
    for command in (["check", "--fix-only", "--quiet"], ["format", "--quiet"]):
        ruff = [find_ruff_bin(), *command, "--stdin-filename", str((CLIENT / TWINS[name]).resolve()), "-"]
        text = subprocess.run(ruff, input=text, capture_output=True, text=True, check=True).stdout
    return text


def main() -> int:
    """Write the twins, or with --check say whether they are up to date."""
    stale = (
        [name for name in TWINS if (CLIENT / TWINS[name]).read_text(encoding="utf-8") != twin_of(name)]
        if ("--check" in sys.argv)
        else []
    )
    if stale:
        print(f"run scripts/gen_sync_calls.py: out of date are the twins of {', '.join(stale)}")
        return 1
    if "--check" not in sys.argv:
        for name, twin in TWINS.items():
            (CLIENT / twin).write_text(twin_of(name), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
