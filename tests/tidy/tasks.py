"""Reads the specification's table of tasks. ``python -m tests.tidy.tasks STORY`` prints a story's tests for pytest."""

import re
import sys
from pathlib import Path
from typing import NamedTuple

SPECS = Path(__file__).parents[2] / "specs" / "004-multi-raft"


class Task(NamedTuple):
    name: str
    story: str
    request: str
    code: str
    tests: str
    difference: str


def rows_in(text):
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in text.splitlines() if line.startswith("| ")]


def read_tasks():
    return [Task(*row) for row in rows_in((SPECS / "tasks.md").read_text(encoding="utf-8"))[1:]]


def linked_tests(text):
    """Pytest's ids of the links that have a test's name as their text, and its file as their target."""
    return [f"{file}::{name}" for name, file in re.findall(r"\[(test_\w+)\]\(\.\./\.\./(tests/[\w/]+\.py)\)", text)]


if __name__ == "__main__":
    found = {test for task in read_tasks() if task.story == sys.argv[1] for test in linked_tests(task.tests)}
    if not found:
        sys.exit(f"the table has no tests of the story {sys.argv[1]!r}")
    print(*sorted(found), sep="\n")
