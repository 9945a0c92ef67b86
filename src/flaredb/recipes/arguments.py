"""Checks the arguments of recipes, so that a wrong one fails at once and not at the first use."""

from __future__ import annotations


def check_at_least(minimum: int, **arguments: float) -> None:
    """Refuse arguments below ``minimum``. Errors: ValueError."""
    for name, value in arguments.items():
        if not value >= minimum:
            raise ValueError(f"{name} must be at least {minimum}, not {value}")
