"""Reads times as people and logs write them, and refuses those that could mean two moments."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from flaredb.model.timestamps import MICROSECOND_BITS, first_timestamp

_UNITS = {
    "ms|milliseconds?": 0.001,
    "s|secs?|seconds?": 1,
    "m|mins?|minutes?": 60,
    "h|hrs?|hours?": 3_600,
    "d|days?": 86_400,
    "w|weeks?": 7 * 86_400,
}
_AMOUNT = r"(\d+(?:\.\d+)?) ?([A-Za-z]+)(?:, | and | )?"
_ISO = re.compile(r"(\d{4}(?:[-/]?\d\d[-/]?\d\d|-?W\d\d-?\d))\D(\d[\d:.,]*) ?(.*)")
_CLOCK = re.compile(r"\d\d(:?\d\d(:?\d\d([.,]?\d+)?)?)?")
_OFFSET = re.compile(r"([+-]\d\d(?::?[0-5]\d){0,2})(?: [A-Z]{3,5})?")
_WORDY = ("%a %b %d %H:%M:%S %z %Y", "%a, %d %b %Y %H:%M:%S %z", "%a %Y-%m-%d %H:%M:%S %z")
"""As date, mail and systemd write them."""

_ZONES = "UTC, an offset such as +01:00, or a name such as Europe/Paris"


def timestamp_of(text: str) -> int:
    """The timestamp at which a snapshot of this time reads, if timestamps follow the clock. Errors: ValueError."""
    text = " ".join(text.split()).removeprefix("[").removesuffix("]")
    try:
        moment = datetime.now(UTC) - _duration(text[:-4]) if text.lower().endswith(" ago") else _absolute(text)
    except OverflowError:
        raise ValueError("it is out of range") from None
    unix_us = (moment - datetime.fromtimestamp(0, UTC)) // timedelta(microseconds=1)
    return first_timestamp(unix_us) + (1 << MICROSECOND_BITS) - 1


def _duration(text: str) -> timedelta:
    if not re.fullmatch(f"(?:{_AMOUNT})+", text):
        raise ValueError('write numbers with units, as in "1h30m ago" or "2 days ago"')
    seconds = 0.0
    for number, unit in re.findall(_AMOUNT, text):
        sizes = [size for names, size in _UNITS.items() if unit != "M" and re.fullmatch(names, unit.lower())]
        if not sizes:
            raise ValueError(f"{unit!r} has no certain length: use seconds, minutes, hours, days or weeks")
        seconds += float(number) * sizes[0]
    return timedelta(seconds=seconds)


def _absolute(text: str) -> datetime:
    for form in _WORDY:
        with suppress(ValueError):
            return datetime.strptime(re.sub(r"\b(UTC|GMT)\b", "+0000", text), form)
    if not (parts := _ISO.fullmatch(text)):
        raise ValueError("write the year, month and day, the time of day, and the time zone, in this order")
    day, clock, zone = parts[1].replace("/", "-"), re.sub(r"^(?=\d:)", "0", parts[2]), parts[3]
    if not _CLOCK.fullmatch(clock):
        raise ValueError(f"{clock} is ambiguous: separate hours, minutes and seconds by colons")
    local = f"{day}T{clock}"
    if not zone:
        raise ValueError(f"the time zone is missing: add {_ZONES}")
    if zone.upper() in ("Z", "UTC", "GMT"):
        return datetime.fromisoformat(local + "Z")
    if offset := _OFFSET.fullmatch(zone):
        return datetime.fromisoformat(local + offset[1])
    moment = datetime.fromisoformat(local).replace(tzinfo=_named_zone(zone))
    if moment.utcoffset() != moment.replace(fold=1).utcoffset():
        raise ValueError(f"clocks in {zone} were changed then, and showed this time twice or never: give an offset")
    return moment


def _named_zone(name: str) -> ZoneInfo:
    if "/" in name:  # CST and IST each stand for several, and UTC+1 has both signs
        with suppress(KeyError, ValueError, OSError):
            return ZoneInfo(name)
    raise ValueError(f"the time zone {name!r} is ambiguous or unknown: write {_ZONES}")
