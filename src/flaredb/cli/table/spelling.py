"""Reads numbers, dates and times as people write them. What has two readings is refused unless an option decides."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from datetime import date, datetime, time, tzinfo
from decimal import Decimal

_SPACES = "' \u2019\u00a0\u202f"
_NUMBERS = {
    mark: re.compile(
        rf"[-+]?(?:\d++|[1-9]\d{{0,2}}([{other}{_SPACES}])\d{{3}}(?:\1\d{{3}})*+|(?=[{mark}]\d))"
        rf"(?:[{mark}]\d*+)?(?:[eE][-+]?\d{{1,4}})?",
        re.ASCII,
    )
    for mark, other in (".,", ",.")
}
"""By the decimal mark. The first group separates thousands."""

_MARKS = {".": "a decimal point", ",": "a decimal comma"}
_ORDERS = {"dmy": "the day first", "mdy": "the month first"}
_MONTHS = "january february march april may june july august september october november december".split()  # noqa: SIM905
_DATE = re.compile(r"(\d{1,4}|[a-z]{3,9})[-./ ] ?(\d{1,2}|[a-z]{3,9})[-./ ,] ?(\d{1,4})(?:(?:,? +|t)(.+))?", re.ASCII)
_TIME = re.compile(r"(\d\d?)(:\d\d(?::\d\d(?:[.,]\d{1,6}+0*+)?)?) ?([ap]m)? ?(z|utc|[-+]\d\d(?::?\d\d)?)?", re.ASCII)


@dataclass(slots=True)
class Spelling:
    """How one file writes numbers and dates. Errors of the methods: ValueError with the rest of a sentence."""

    decimal_mark: str | None = None
    date_order: str | None = None
    zone: tzinfo | None = None
    """Of the times that name none."""

    prefers_point: bool = True
    """1.234 has a decimal point. Spreadsheets that would mean 1234 do not separate columns by commas."""

    _seen: dict[str, tuple[str, str]] = field(default_factory=dict)
    """By option: what the file's cells have shown so far, and the first such cell."""

    def number(self, text: str) -> Decimal:
        """The number in a cell."""
        text, found = text.replace("\u2212", "-"), {}
        for mark in self.decimal_mark or ".,":
            if match := _NUMBERS[mark].fullmatch(text):
                found[mark] = Decimal(text.replace(match[1] or "_", "").replace(mark, "."))
        if not found:
            raise ValueError("is not a number" + (f" with {_MARKS[self.decimal_mark]}" if self.decimal_mark else ""))
        if "." not in text and "," not in text:
            return next(iter(found.values()))
        if len(found) > 1 and not ("." in text and self.prefers_point):
            raise ValueError(f"may mean {found['.']} or {found[',']}: add --decimal-mark . or --decimal-mark ,")
        mark = next(iter(found))
        self._agree("--decimal-mark", _MARKS[mark], text)
        return found[mark]

    def integer(self, text: str) -> int:
        """The whole number in a cell."""
        number = self.number(text)
        if "e" in text.lower():
            raise ValueError("looks like a long number that a spreadsheet has rounded: write all its digits")
        if len(text) > 600 or number != int(number):
            raise ValueError("is not a whole number" + " of at most 600 digits" * (len(text) > 600))
        if self.decimal_mark is None and re.fullmatch(r"[-+]?[1-9]\d{0,2}\.000", text):
            raise ValueError(
                f"may mean {int(number)} or {text.replace('.', '')}: add --decimal-mark . or --decimal-mark ,"
            )
        return int(number)

    def day(self, text: str) -> date:
        """The date in a cell, which may have the time 00:00."""
        day, rest = self._date(text)
        if rest and _time(rest) != time():
            raise ValueError("has a time, but the field takes only a date")
        return day

    def moment(self, text: str) -> datetime:
        """The date and time in a cell; midnight if it has no time."""
        day, rest = self._date(text)
        found = datetime.combine(day, _time(rest) if rest else time())
        if found.tzinfo is not None or self.zone is None:
            return found
        found = found.replace(tzinfo=self.zone)
        if found.utcoffset() != found.replace(fold=1).utcoffset():
            raise ValueError(f"is skipped or repeated when the clocks of {self.zone} change: add its offset")
        return found

    def _date(self, text: str) -> tuple[date, str | None]:
        if not (match := _DATE.fullmatch(text.lower())):
            raise ValueError("is not a date: write one such as 2024-01-31")
        first, second, last, rest = match.groups()
        if first.isdigit() and len(first) == 4:
            readings = {"": (first, second, last)}
        elif len(last) != 4:
            raise ValueError("has no year of four digits: write a date such as 2024-01-31")
        elif first.isdigit() and second.isdigit():
            readings = {"dmy": (last, second, first), "mdy": (last, first, second)}
            readings = {self.date_order: readings[self.date_order]} if self.date_order else readings
        else:
            readings = {"": (last, second, first) if first.isdigit() else (last, first, second)}
        found = {order: day for order, parts in readings.items() if (day := _day(*parts))}
        if not found:
            raise ValueError(
                "is not a day of the calendar"
                + "".join(f" with {_ORDERS[o]}" for o in readings if o and self.date_order)
            )
        if len(set(found.values())) > 1:
            raise ValueError(f"may mean {found['dmy']} or {found['mdy']}: add --date-order dmy or --date-order mdy")
        order, day = next(iter(found.items()))
        if order and len(found) == 1:
            self._agree("--date-order", _ORDERS[order], text)
        return day, rest

    def _agree(self, option: str, way: str, text: str) -> None:
        earlier, example = self._seen.setdefault(option, (way, text))
        if earlier != way:
            raise ValueError(
                f'has {way}, but "{example[:40]}" above was read with {earlier}: '
                f"import the whole file again with {option}, or correct it"
            )


def _day(year: str, month: str, day: str) -> date | None:
    named = [number for number, name in enumerate(_MONTHS, 1) if name.startswith(month)]
    try:
        return date(int(year), named[0] if named else int(month), int(day))
    except ValueError:
        return None


def _time(text: str) -> time:
    match = _TIME.fullmatch(text)
    if match and (not match[3] or 1 <= int(match[1]) <= 12):
        hour = int(match[1]) % 12 + 12 * (match[3] == "pm") if match[3] else int(match[1])
        try:
            return time.fromisoformat(f"{hour:02}{match[2]}{'Z' if match[4] in ('z', 'utc') else match[4] or ''}")
        except ValueError:
            pass
    raise ValueError(
        "has no valid time: write one such as 2024-01-31T14:30:00Z, with at most six digits after the seconds"
    )
