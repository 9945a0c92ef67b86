"""What a watch on transactional data returns, and its positions as text.

These classes are public, and pickles name this module, so it stays outside watch/.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import msgspec

from flaredb.client.core.watching import from_text, to_text
from flaredb.txn.commands import MAX_TS
from flaredb.txn.commits import Position, behind

_FORM = 2
"""Revisions of raw watches have form 1."""

_Count = Annotated[int, msgspec.Meta(ge=0)]
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, int, tuple[_Count, _Count, bytes]]).decode


@dataclass(slots=True, eq=False)
class CommitEvent:
    """One change of one key of a database."""

    key: bytes
    value: bytes | None
    """The new value; None: the key was deleted, or has expired."""

    old_value: bytes | None
    """The previous value, if the watch has ``old_values``; None if there was none."""

    expired: bool
    """True if the value was removed because it expired."""

    commit_ts: int
    """The timestamp from which snapshots see the change."""

    expires_at: float | None
    """When the new value expires, in seconds since 1970; None: never."""

    cluster_id: int
    position: Position

    @property
    def revision(self) -> str:
        """The position to resume from after this event: ``watch(..., after=event.revision)``.

        In a quiet range it is soon too old, so save ``watch.revision`` to resume after a restart.
        """
        return encode_position(self.cluster_id, self.position)

    def __repr__(self) -> str:
        change = "expired" if self.expired else "deleted" if self.value is None else f"value={self.value!r}"
        return f"Event(key={self.key!r}, {change}, commit_ts={self.commit_ts})"


@dataclass(slots=True, eq=False)
class Committed:
    """The changes of one transaction in a watched range, in key order; or the values that expired at one moment."""

    commit_ts: int
    events: list[CommitEvent]

    @property
    def revision(self) -> str:
        """The position to resume from after this transaction."""
        return self.events[-1].revision


def encode_position(cluster_id: int, position: Position) -> str:
    """A position as text that a caller can store."""
    return to_text(_encode((_FORM, cluster_id, position)))


def position_of(after: object) -> tuple[int, Position]:
    """The id of the cluster, or 0 for any, and the position that a revision or a timestamp names.

    Errors: TypeError, ValueError.
    """
    if isinstance(after, int) and not isinstance(after, bool):
        if not 0 < after < MAX_TS:
            raise ValueError(
                f"after={after} is not a timestamp; a snapshot has one only inside its block, or after a read"
            )
        return 0, behind(after)
    if not isinstance(after, str):
        raise TypeError(f"after must be a revision (a str), a snapshot or its ts, or None, not {type(after).__name__}")
    try:
        form, cluster_id, position = _decode(from_text(after.partition(".")[0]))  # see TypedWatch.revision
        if form == _FORM:
            return cluster_id, position
    except ValueError, msgspec.MsgspecError:
        pass
    raise ValueError(
        f"{after[:60]!r} is not a revision of a database's watch; take it from event.revision or watch.revision. "
        "A revision of a raw watch cannot be used here"
    )
