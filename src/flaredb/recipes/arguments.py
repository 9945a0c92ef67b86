"""Checks the arguments of recipes, so that a wrong one fails at once and not at the first use."""

from datetime import timedelta
from typing import SupportsFloat

from flaredb.client.interface import in_seconds


def check_at_least(minimum: int, **arguments: float) -> None:
    """Refuse arguments below ``minimum``. Errors: ValueError."""
    for name, value in arguments.items():
        if not value >= minimum:
            raise ValueError(f"{name} must be at least {minimum}, not {value}")


def seconds_of(time: float | timedelta) -> float:
    """A time that was given in seconds or as a timedelta. Errors: TypeError."""
    if not isinstance(time, timedelta | SupportsFloat):
        raise TypeError(f"a time must be a number of seconds or a timedelta, not {type(time).__name__}")
    return in_seconds(time)


def encoded_name(name: str) -> bytes:
    """A name as UTF-8. Errors: TypeError."""
    if not hasattr(name, "encode"):
        remedy = "name.decode()" if isinstance(name, bytes) else "str(name)"
        raise TypeError(f"the name must be text, not {type(name).__name__}: pass {remedy}")
    return name.encode()
