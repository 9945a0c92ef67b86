"""Finds the keys that occur twice in a load of any size."""

from __future__ import annotations

from typing import Any

KEYS_IN_MEMORY = 10_000
"""Further keys go into a temporary SQLite database, which keeps 2 MB in memory and removes its own file."""


class RepeatedKeys:
    """Remembers all keys so far."""

    def __init__(self) -> None:
        self._first: set[bytes] = set()
        self._rest: Any = None

    def repeats(self, key: bytes) -> bool:
        """Remember a key, and tell whether it has occurred before. Errors: OSError."""
        if key in self._first:
            return True
        if len(self._first) < KEYS_IN_MEMORY:
            self._first.add(key)
            return False
        try:
            self._rest = self._rest or _temporary_set()
            return not self._rest.execute("insert or ignore into keys values (?)", (key,)).rowcount
        except Exception as error:  # Python may lack sqlite3, and so the class of its errors
            advice = "it needs the module sqlite3 and room in TMPDIR, unless you pass last_wins=True"
            raise OSError(f"load cannot look for repeated keys ({error}): {advice}") from error

    def close(self) -> None:
        """Remove the temporary file."""
        if self._rest is not None:
            self._rest.close()


def _temporary_set() -> Any:
    import sqlite3

    database = sqlite3.connect("", check_same_thread=False)
    database.executescript("pragma journal_mode = off; create table keys (key blob primary key) without rowid")
    return database
