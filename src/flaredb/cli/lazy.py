"""Groups that import a command only when it is called, so that small commands start fast."""

import importlib
import os
import re
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

Places = dict[str, tuple[str, str]]
"""Name of a command -> ("module:name", short help)."""


def location_hint(words: list[str]) -> str:
    """What to write instead, if one of these arguments looks like a directory or an address; else ""."""
    found = [word for word in words if re.match(r"[./~]|\w+://|\w[\w.-]*:\d{4,5}\b", word) or os.path.isdir(word)]
    return f"to name a database, write --db {found[0]}" if found else ""


class HintingGroup(click.Group):
    """A group that suggests the nearest command for an unknown one."""

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve as click does. Errors: UsageError with the nearest command, or all of them."""
        if self.get_command(context, args[0]) is None and not args[0].startswith("-"):
            import difflib

            known = self.list_commands(context)
            near = difflib.get_close_matches(args[0], known, 1)
            hint = f"did you mean {near[0]}?" if near else self._known(context, known)
            if any("--db" in param.opts for param in self.params) and (location := location_hint(args[:1])):
                hint = f"{hint} Or, {location}" if near else f"{location}; {hint}"
            context.fail(f'"{args[0]}" is not known here: {hint}')
        return super().resolve_command(context, args)

    def _known(self, _context: click.Context, known: list[str]) -> str:
        return f"known are {', '.join(known)}"


class LazyCommands(HintingGroup):
    """A group that knows only the ``places`` of its commands until one of them is called."""

    def __init__(self, *args: Any, places: Places, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._places = places

    def list_commands(self, _context: click.Context) -> list[str]:
        """The names of the commands, in the order given."""
        return list(self._places)

    def get_command(self, _context: click.Context, name: str) -> click.Command | None:
        """Import a command."""
        if name not in self._places:
            return None
        module, _, attribute = self._places[name][0].partition(":")
        command: click.Command = getattr(importlib.import_module(module), attribute)
        return command

    def format_commands(self, _context: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands with their short help, without importing them."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in self._places.items()])

    def shell_complete(self, context: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete commands and options without importing any command."""
        from click.shell_completion import CompletionItem

        words = [
            CompletionItem(name, help=text)
            for name, (_, text) in self._places.items()
            if name.startswith(incomplete) and not incomplete.startswith("-")
        ]
        return words + click.Command.shell_complete(self, context, incomplete)
