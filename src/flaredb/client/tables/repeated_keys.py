"""Finds the keys that occur twice in a load of any size."""

from __future__ import annotations

from typing import Any

KEYS_IN_MEMORY = 10_000
"""Further keys go into a temporary SQLite database, which keeps 2 MB in memory and removes its own file."""


class RepeatedKeys:
    """Remembers all keys so far. If the temporary file fails, it compares new keys only with the first ones."""

    def __init__(self) -> None:
        self._first: set[bytes] = set()
        self._rest: Any = None
        self._rows = 0
        self.count = 0
        """The rows that have the key of an earlier one."""
        self.example: tuple[int, bytes] | None = None
        """The number and the key of the first such row."""
        self.failure = ""
        """Why some keys were not compared."""

    def add(self, keys: list[bytes]) -> None:
        """Take the keys of the next rows."""
        for key in keys:
            if key in self._first or not self._remember(key):
                self.count, self.example = self.count + 1, self.example or (self._rows, key)
            self._rows += 1

    def close(self) -> None:
        """Remove the temporary file."""
        if self._rest is not None:
            self._rest.close()

    def _remember(self, key: bytes) -> bool:
        """False if the file has the key already."""
        if len(self._first) < KEYS_IN_MEMORY:
            self._first.add(key)
        elif not self.failure:
            try:
                self._rest = self._rest or _temporary_set()
                return bool(self._rest.execute("insert or ignore into keys values (?)", (key,)).rowcount)
            except Exception as error:  # Python may lack sqlite3, and so the class of its errors
                self.failure = str(error)
        return True


def _temporary_set() -> Any:
    import sqlite3

    database = sqlite3.connect("", check_same_thread=False)
    database.executescript("pragma journal_mode = off; create table keys (key blob primary key) without rowid")
    return database
