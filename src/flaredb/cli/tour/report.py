"""Prints the tour: numbered parts with their durations, and progress bars on a terminal."""

import contextlib
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rich.console import Console


@dataclass(slots=True)
class Part:
    """One part of the tour, and a line of text for each of its results."""

    title: str
    lines: list[str] = field(default_factory=list)

    def say(self, line: str) -> None:
        """Add a line; it is printed when the part ends."""
        self.lines.append(line)


class TourReport:
    """Prints each part when it ends and records its duration."""

    def __init__(self, console: Console) -> None:
        self.console = console
        self.durations_s: list[tuple[str, float]] = []

    @contextlib.contextmanager
    def part(self, title: str) -> Iterator[Part]:
        """Measure the body of the ``with`` statement and print the part at its end, unless the body raises."""
        part = Part(title)
        began_s = time.monotonic()
        yield part
        self.add(part, time.monotonic() - began_s)

    def add(self, part: Part, took_s: float) -> None:
        """Print a finished part."""
        self.durations_s.append((part.title, took_s))
        number = len(self.durations_s)
        first, *others = part.lines or [""]
        self._print(f"{number:<3}{part.title:<10} {first:<84} {took_s:6.2f} s")
        for line in others:
            self._print(f"   {'':<10} {line}")

    def each[Item](self, items: Sequence[Item], label: str) -> Iterator[Item]:
        """Iterate over the items. On a terminal, show a progress bar that disappears at the end."""
        if not self.console.is_terminal:
            yield from items
            return
        from rich.progress import track

        yield from track(items, description=f"   {label}", console=self.console, transient=True)

    def _print(self, line: str) -> None:
        self.console.print(line.rstrip(), markup=False, highlight=False, soft_wrap=True)
