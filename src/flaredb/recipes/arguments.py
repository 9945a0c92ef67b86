"""Checks the arguments of recipes, so that a wrong one fails at once and not at the first use."""

from __future__ import annotations

from datetime import timedelta


def check_at_least(minimum: int, **arguments: float) -> None:
    """Refuse arguments below ``minimum``. Errors: ValueError."""
    for name, value in arguments.items():
        if not value >= minimum:
            raise ValueError(f"{name} must be at least {minimum}, not {value}")


def seconds_of(time: float | timedelta) -> float:
    """A time that was given in seconds or as a timedelta."""
    return time.total_seconds() if isinstance(time, timedelta) else time
