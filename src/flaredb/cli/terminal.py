"""Prints all output of commands, without control characters that come from outside.

Addresses, labels, keys and error messages come from other processes. An escape sequence in one of them could hide
lines, change the terminal's title or write to the clipboard.
"""

import functools
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from rich.console import Console


def visible(text: str) -> str:
    r"""``text`` with every character that cannot be seen written out, such as \u001b; lines and tabs stay.

    In JSON that is the same text.
    """
    if text.isprintable():
        return text
    return "".join(letter if letter.isprintable() or letter in "\n\t" else _escaped(letter) for letter in text)


def _escaped(letter: str) -> str:
    if letter < "\x80":
        return f"\\u{ord(letter):04x}"
    import json

    return json.dumps(letter)[1:-1]


def echo(text: str = "", err: bool = False, nl: bool = True) -> None:
    """Print a text. Errors: BrokenPipeError if the reader has ended."""
    click.echo(visible(text), err=err, nl=nl)


def rewrite_line(text: str, is_last: bool = False) -> None:
    """Replace the last line on standard error. Pre: standard error is a terminal."""
    click.echo(f"\r\x1b[K{visible(text)}", err=True, nl=is_last)


def open_console(**options: Any) -> Console:
    """Create a rich console that makes control characters visible. ``options`` are those of rich's Console."""
    return _console_class()(**{"highlight": False, **options})


@functools.cache
def _console_class() -> type[Console]:
    from rich.console import Console
    from rich.segment import Segment

    class VisibleConsole(Console):
        """Passes on the control codes that rich makes itself."""

        def render(self, renderable: Any, options: Any = None) -> Any:
            for segment in super().render(renderable, options):
                if segment.control or segment.text.isprintable():
                    yield segment
                else:
                    yield Segment(visible(segment.text), segment.style)

    return VisibleConsole


def warn(text: str) -> None:
    """Print a warning on standard error."""
    echo(f"flaredb: warning: {text}", err=True)
