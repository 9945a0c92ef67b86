"""Keeps users' text from acting as a formula in a spreadsheet, or as a command to a terminal."""

import re

from flaredb.model.keys import format_key

CONTROL = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ufeff\ud800-\udfff]")
"""Control characters except tab and line ends, those that reorder text, and those that UTF-8 files cannot carry."""

_FORMULA = re.compile(r'[\s"]*+[-=+@\uff1d\uff0b\uff0d\uff20].', re.DOTALL)
_NUMBER = re.compile(r"[-+]\d*+[.,]?\d*+(?:[eE][-+]?\d+)?")
_LATER_FORMULA = re.compile(r'[;\t]"?[-=+@]')
"""In many countries spreadsheets split a csv at semicolons, so a cell can begin there."""


class Guard:
    """Decides which cells of a csv are escaped. ``formulas`` counts those that only a spreadsheet needs escaped."""

    def __init__(self, keeps_formulas: bool = False) -> None:
        self._keeps_formulas = keeps_formulas
        self.formulas = 0
        self.escaped = 0
        """The cells that are written as escaped:"...", for any reason."""

    def is_active(self, text: str) -> bool:
        """Whether a spreadsheet or a terminal may do more with this cell than show it."""
        if not text.isprintable() and CONTROL.search(text):
            return True
        if self._keeps_formulas:
            return False
        if _starts_formula(text) or ((";" in text or "\t" in text) and _LATER_FORMULA.search(text)):
            self.formulas += 1
            return True
        return False

    def summary(self) -> str:
        """What to tell the user if there were formulas."""
        text = f"escaped {self.formulas:,} of the cells, which a spreadsheet would run as formulas"
        return f"{text}; import reverses that, and other programs need --keep-formulas"


def literal(raw: bytes) -> str:
    """A bytes literal that is not active."""
    return format_key(raw).replace(";", r"\x3b")


def _starts_formula(text: str) -> bool:
    return _FORMULA.match(text) is not None and not _NUMBER.fullmatch(text)
