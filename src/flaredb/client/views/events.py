"""What the watch of a view returns."""

from __future__ import annotations

from typing import Any, Generic, TypeVar

from flaredb.client.views.coding import Coding

K = TypeVar("K")
V = TypeVar("V")


class TypedEvent(Generic[K, V]):
    """One change of one key of a view."""

    def __init__(self, raw: Any, coding: Coding[K, V]) -> None:
        self.raw = raw
        """The underlying event, with the key and values as bytes."""
        self.key: K = coding.key(raw.key)
        """The key, without the view's prefix."""
        self.value: V | None = coding.value(raw.key, raw.value)
        """The new value; None: the key was deleted, or has expired."""
        self.old_value: V | None = coding.value(raw.key, raw.old_value)
        """The previous value, if the watch has ``old_values``; None if there was none."""
        self.deleted: bool = raw.value is None
        """True if the key has no value now. This distinguishes a delete from a value that decodes to None."""
        self.expired: bool = raw.expired
        """True if the value was removed because it expired."""

    @property
    def revision(self) -> str:
        """The position to resume from after this event: ``watch(..., after=event.revision)``.

        In a quiet range it is soon too old, so save ``watch.revision`` to resume after a restart.
        """
        revision: str = self.raw.revision
        return revision

    @property
    def commit_ts(self) -> int:
        """The timestamp of its transaction. Only events of a database have one."""
        ts: int = self.raw.commit_ts
        return ts

    @property
    def expires_at(self) -> float | None:
        """When the new value expires, in seconds since 1970; None: never. Only events of a database have it."""
        at: float | None = self.raw.expires_at
        return at

    def __repr__(self) -> str:
        change = "expired" if self.expired else "deleted" if self.deleted else f"value={self.value!r}"
        return f"TypedEvent(key={self.key!r}, {change})"


class TypedCommitted(Generic[K, V]):
    """The changes that one transaction has made in a view."""

    def __init__(self, raw: Any, coding: Coding[K, V]) -> None:
        self.commit_ts: int = raw.commit_ts
        """The timestamp from which snapshots see them."""
        self.events = [TypedEvent(event, coding) for event in raw.events]
        """The changes, in key order."""

    @property
    def revision(self) -> str:
        """The position to resume from after this transaction."""
        return self.events[-1].revision
