"""Runs single lines of a shell. Each behaves as if it were a command of its own, with an exit status."""

import dataclasses
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, TextIO

import click

from flaredb.cli.exits import EXIT_DONE, EXIT_FAILURE, EXIT_NO
from flaredb.cli.files.flaws import BadLine
from flaredb.cli.files.text import LINE_BYTES_MAX
from flaredb.cli.grammar import Session
from flaredb.cli.guard import EXIT_INTERRUPTED, guarded
from flaredb.cli.kv.command import COMMANDS as KV_COMMANDS
from flaredb.cli.lazy import LazyCommands, Places
from flaredb.cli.shell.caller import ShellCaller
from flaredb.cli.shell.words import word_of, words_of
from flaredb.cli.terminal import echo

RECENT_MAX = 1_000

_TOPOLOGY = "flaredb.cli.shell.topology"
_TRANSACTION = "flaredb.cli.shell.transaction"
COMMANDS: Places = {
    **KV_COMMANDS,
    "begin": (f"{_TRANSACTION}:begin", "begin a transaction"),
    "commit": (f"{_TRANSACTION}:commit", "apply the transaction's writes atomically"),
    "rollback": (f"{_TRANSACTION}:rollback", "discard the transaction's writes"),
    "where": (f"{_TOPOLOGY}:where", "show the region, leader and stores of a key"),
    "regions": (f"{_TOPOLOGY}:regions", "list the regions, in key order"),
    "stores": (f"{_TOPOLOGY}:stores", "list the stores"),
}
QUESTIONS = ("get", "ttl")
"""For these commands, a missing key is an answer. A write whose condition does not hold has failed."""

LEAVING = ("exit", "quit", "\\q")
INTRODUCTION = """\
Write keys and values as text, b'a\\x00', hex:6100, b64:YQA= or b'a/'+('tuple', 1). Put quotes around text with spaces.
"help get" explains a command. Ctrl-C interrupts a command; Ctrl-D or exit leaves the shell.
"""


class Leave(Exception):
    """Raised when the user leaves the shell."""


class Lines:
    """Runs lines with one connection. ``recent`` has the keys used or printed recently, as words, the latest last."""

    def __init__(self, session: Session, caller: ShellCaller) -> None:
        self._session = session
        self.recent: deque[str] = deque(maxlen=RECENT_MAX)
        self._caller = session.caller = caller
        session.on_key = self._met
        self.commands = LazyCommands(
            "", places=COMMANDS, context_settings={"help_option_names": ["-h", "--help"]}, add_help_option=False
        )

    @property
    def txn_state(self) -> str:
        """For the prompt: whether a transaction has begun, and whether it can still be committed."""
        if self._caller.txn is None:
            return ""
        return " in a failed transaction" if self._caller.has_failed else " in a transaction"

    def run(self, line: str, place: str = "") -> int:
        """Run a line and return its exit status; 0 for an empty line or a comment. Errors: Leave."""
        line = line.strip()
        if not line or line.startswith("#"):
            return EXIT_DONE
        if line.rstrip(";") in LEAVING:
            raise Leave
        status = guarded(lambda: self._run(line), place)
        if status:
            self._fail_txn()
        return status

    def _fail_txn(self) -> None:
        """Let ``commit`` refuse: the user meant the lines of the transaction to take effect together."""
        if self._caller.txn is not None and not self._caller.has_failed:
            self._caller.has_failed = True
            echo("flaredb: this transaction can only be rolled back now, because a line in it failed", err=True)

    def _run(self, line: str) -> Any:
        try:
            words = words_of(line)
        except ValueError as error:
            raise click.UsageError(str(error)) from error
        if words[0] in ("help", "?"):
            return self._help(words[1:])
        # Options such as -o are valid for one line only.
        session = dataclasses.replace(self._session)
        status = self.commands.main(words, prog_name="", standalone_mode=False, obj=session)
        return EXIT_DONE if status == EXIT_NO and words[0] in QUESTIONS else status

    def _help(self, words: list[str]) -> Any:
        if words:
            return self.commands.main([words[0], "--help"], prog_name="", standalone_mode=False)
        width = max(map(len, COMMANDS))
        for name, (_, text) in COMMANDS.items():
            echo(f"  {name:<{width}}  {text}")
        echo(f"\n{INTRODUCTION}", nl=False)
        return EXIT_DONE

    def _met(self, key: bytes) -> None:
        word = word_of(key)
        if self.recent and self.recent[-1] == word:
            return
        self.recent.append(word)


def read_lines(file: TextIO) -> Iterator[str]:
    """The lines of a script. Errors: BadLine for one that is too long, which ends the script."""
    for number, line in enumerate(iter(lambda: file.readline(LINE_BYTES_MAX), ""), 1):
        if len(line) == LINE_BYTES_MAX:
            raise BadLine(number, f"longer than {LINE_BYTES_MAX:,} characters; the lines from here on were not run")
        yield line


def run_all(lines: Lines, texts: Iterable[str], keep_going: bool) -> int:
    """Run a script up to its first failed line, and return that line's exit status; 0 if none has failed."""
    status = EXIT_DONE
    for number, text in enumerate(texts, 1):
        try:
            ended = lines.run(text, f"line {number}: ")
        except Leave:
            break
        if ended == EXIT_INTERRUPTED or (ended and not keep_going):
            return ended
        if ended:
            status = EXIT_FAILURE
    return status
