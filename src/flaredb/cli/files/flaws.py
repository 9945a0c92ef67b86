"""What an import says about a file: flaws and doubts, which stop it, and notes, which do not."""

from collections.abc import Collection

from flaredb.model.errors import FlareDBError

DOUBTS = ("totals", "quotes", "empty", "hex", "zeros", "digits", "seconds")
"""The readings that may change a value or add a row. Each needs --allow."""

_REASON_MAX = 600


class BadLine(FlareDBError):
    """A flaw in a file. ``line`` counts from 1, and is 0 for the whole file."""

    def __init__(self, line: int, reason: str, column: str | None = None) -> None:
        if len(reason) > _REASON_MAX:
            reason = f"{reason[: _REASON_MAX // 2]} ... {reason[-_REASON_MAX // 2 :]}"
        self.line, self.reason, self.column = line, reason, column
        super().__init__(self.described("line").lstrip(",: "))

    def described(self, unit: str) -> str:
        """The text that follows the name of a file whose lines are called ``unit``."""
        return _described(unit, self.line, self.reason, self.column)


class Notes:
    """Keeps the first note of each topic."""

    def __init__(self, allowed: Collection[str] = ()) -> None:
        self.allowed = allowed
        self.first: dict[str, tuple[int, str, str | None]] = {}
        self._with_more: set[str] = set()

    def add(self, topic: str, line: int, sentence: str, column: str | None = None) -> None:
        """Note something that loses nothing."""
        if self.first.setdefault(topic, (line, sentence, column)) != (line, sentence, column):
            self._with_more.add(topic)

    def doubt(self, topic: str, line: int, sentence: str, otherwise: str) -> None:
        """Errors: BadLine unless the topic, one of DOUBTS, is allowed. ``otherwise``: what the option then does."""
        if topic not in self.allowed:
            raise BadLine(line, f"{sentence}, or add --allow {topic} {otherwise}")

    def described(self, unit: str) -> list[str]:
        """As BadLine.described."""
        return [
            _described(unit, *note) + " (and more like it)" * (topic in self._with_more)
            for topic, note in self.first.items()
        ]


def _described(unit: str, line: int, sentence: str, column: str | None) -> str:
    return f", {unit} {line:,}" * bool(line) + ("" if column is None else f', column "{column:.80}"') + f": {sentence}"
