"""A watch of a client: which parts of its range it asks for, what has come, and how far the caller has got.

A watch has a part for each region of its range, and one request under way for each part (model/watch.py). If a region
has split, its part is cut, and both halves go on from the same position. The positions of all parts together are the
revision from which a later watch can go on, on whatever regions and leaders there are then.
"""

from __future__ import annotations

import binascii
from collections import deque
from dataclasses import dataclass
from itertools import pairwise

import msgspec

from flaredb.client.core.errors import (
    ClientError,
    NotSupportedError,
    RequestRefusedError,
    WatchLostError,
    WrongLoopError,
)
from flaredb.client.core.read_window import BYTES_MAX
from flaredb.client.core.retry import Core, Moved, is_denial
from flaredb.client.core.steps import AnyOf, AskPd, Group, Plan
from flaredb.model.limits import KIB, MIB
from flaredb.model.outcomes import NO_ROOM_FOR_WATCH
from flaredb.model.region import Region
from flaredb.model.watch import WAS_EXPIRED, Changes, Item, Position, Watch

PART_BYTES_MIN, PART_BYTES_MAX = 16 * KIB, MIB

LOOKUP_REGIONS = 128

_Place = tuple[bytes, bytes, Position]
"""Start and end of a part, and the position up to which the caller has got its changes."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(tuple[int, int, list[_Place]]).decode


@dataclass(slots=True, eq=False)
class Event:
    """One change of one key."""

    key: bytes
    value: bytes | None
    """The new value; None: the key was deleted, or has expired."""

    old_value: bytes | None
    """The previous value, if the watch has ``old_values``; None if there was none."""

    expired: bool
    """True if the value was removed because it expired."""

    cluster_id: int
    places: tuple[_Place, ...]

    @property
    def revision(self) -> str:
        """The position to resume from after this event: ``watch(..., after=event.revision)``.

        Changes of other keys that the watch has not returned yet follow there, too.
        """
        return encode_revision(self.cluster_id, self.places)

    def __repr__(self) -> str:
        change = "expired" if self.expired else "deleted" if self.value is None else f"value={self.value!r}"
        return f"Event(key={self.key!r}, {change})"


@dataclass(slots=True, eq=False)
class _Part:
    """The part of the range [start, end) that lies in one region, as far as known."""

    start: bytes
    end: bytes
    after: Position | None
    """What to ask for next; None: the watch has not begun here."""

    number: int = 0
    """Which of the watch's parts this is."""

    has_begun: bool = False
    """True once a store has answered. The first answer comes at once."""

    is_asked: bool = False


def encode_revision(cluster_id: int, places: tuple[_Place, ...]) -> str:
    """Places as text that a caller can store."""
    return to_text(_encode((_FORM, cluster_id, places)))


def to_text(data: bytes) -> str:
    """Bytes as text that fits into a URL."""
    return binascii.b2a_base64(data, newline=False).decode().translate(_URL_SAFE)


def from_text(text: str) -> bytes:
    """The reverse of :func:`to_text`. Errors: ValueError."""
    return binascii.a2b_base64(text.translate(_STANDARD), strict_mode=True)


def decode_revision(revision: str) -> tuple[int, list[_Place]]:
    """The id of the cluster, and the places. Errors: ValueError, TypeError."""
    if not isinstance(revision, str):
        raise TypeError(f"after must be a revision of a watch (a str) or None, not {type(revision).__name__}")
    try:
        form, cluster_id, places = _decode(from_text(revision))
        if form == _FORM and places:
            return cluster_id, places
    except ValueError, AttributeError, msgspec.MsgspecError:
        pass
    raise ValueError(
        f"{str(revision)[:60]!r} is not a revision of a watch; take it from event.revision or watch.revision"
    )


_FORM = 1
_URL_SAFE = str.maketrans("+/", "-_")
_STANDARD = str.maketrans("-_", "+/")


class Watching:
    """The state of one watch on raw data: the position of each part of its range, and the events not yet returned.

    The caller's thread uses ``pop`` and ``revision``; plans run while it waits for them.
    """

    def __init__(self, core: Core, low: bytes, high: bytes, after: str | None, with_old: bool) -> None:
        """Errors: ValueError for a revision of another range."""
        self._core = core
        self._with_old = with_old
        self._group = Group()
        self._cluster_id, places = decode_revision(after) if after is not None else (0, [])
        """The cluster that the revision is of; 0: any."""
        if places and (places[0][0], places[-1][1]) != (low, high):
            raise ValueError("the revision belongs to a watch of another range; watch the same range again")
        self._parts = [_Part(*place, number) for number, place in enumerate(places)] or [_Part(low, high, None)]
        self._places: tuple[_Place, ...] = tuple(places)
        """One for each part, once all have begun."""
        self._fetches = 0
        """Counts the calls of ``fetch``, so that one notices if another has begun."""
        """Number of calls of ``fetch``. Only the last one may wait."""
        self._ready: deque[tuple[_Part, int, int, Item | None]] = deque()
        """(part, version, index, change) of what has come. No change: the part has got that far."""

    @property
    def revision(self) -> str:
        """Where to go on after the last event returned."""
        return encode_revision(self._core.cluster_id, self._places)

    def now_ms(self) -> int:
        """The time in which ``fetch`` takes its deadline."""
        return self._core.now_ms()

    def pop(self) -> Event | None:
        """The next event that has come; None if ``fetch`` has to run first."""
        while self._ready:
            part, version, index, item = self._ready.popleft()
            if item is None:
                self._reach(part, (version, index, 0))
                continue
            number, kind, key, value, old = item
            self._reach(part, (version, index, number + 1))
            return Event(
                key, value, old if self._with_old else None, kind == WAS_EXPIRED, self._core.cluster_id, self._places
            )
        return None

    def _reach(self, part: _Part, position: Position) -> None:
        places, number = self._places, part.number
        self._places = (*places[:number], (part.start, part.end, position), *places[number + 1 :])

    # ------------------------------------------------ plans

    def begin(self, deadline_ms: int) -> Plan[None]:
        """Begin the watch in every region. All writes that begin after this plan has ended are seen.

        Errors: ClientError; NotSupportedError if the cluster is not FlareDB's.
        """
        while True:
            if self._cluster_id not in (0, self._core.cluster_id):
                # Without an answer of PD the cluster is not known; then the parts fail, and tell why.
                failure = (yield AskPd(self._parts[0].start, deadline_ms)) if not self._core.cluster_id else None
                if failure is None and self._core.cluster_id != self._cluster_id:
                    raise ValueError(f"the revision is of cluster {self._cluster_id}, not of {self._core.cluster_id}")
            if all(part.has_begun for part in self._parts):
                break
            plans = [self._ask(part, deadline_ms) for part in self._parts if not (part.has_begun or part.is_asked)]
            yield AnyOf(self._group, plans)
            self._take_ended()
        if not self._places:
            self._places = tuple((part.start, part.end, part.after) for part in self._parts if part.after is not None)

    def fetch(self, due_ms: int | None) -> Plan[None]:
        """Wait until ``pop`` has something to return, or until ``due_ms``. A cluster that cannot be reached is waited
        for. Errors: WatchLostError, after which the watch can go on; ClientError.
        """
        self._fetches = number = self._fetches + 1
        while True:
            if self._fetches != number:
                raise WrongLoopError("two threads or tasks wait for the same watch; give each its own")
            self._take_ended()
            if self._ready or (due_ms is not None and self._core.now_ms() >= due_ms):
                return
            deadline_ms = self._core.now_ms() + self._core.options.watch_wait_ms + self._core.options.timeout_ms
            plans = [self._ask(part, deadline_ms) for part in self._parts if not part.is_asked]
            yield AnyOf(self._group, plans, due_ms)

    def _ask(self, part: _Part, deadline_ms: int) -> Plan[tuple[_Part, Changes | list[bytes] | ClientError]]:
        part.is_asked = True
        return self._request(part, deadline_ms)

    def _request(self, part: _Part, deadline_ms: int) -> Plan[tuple[_Part, Changes | list[bytes] | ClientError]]:
        """Ask for the changes of a part. The result has them, or the keys at which to cut the part, or an error."""
        size_bytes = min(max(BYTES_MAX // len(self._parts), PART_BYTES_MIN), PART_BYTES_MAX)
        wait_ms = self._core.options.watch_wait_ms if part.has_begun else 0
        watch = Watch(part.start, part.end, part.after, self._with_old, size_bytes, wait_ms)
        seen: list[Region] = []

        def fits(region: Region) -> bool:
            seen.append(region)
            return region.contains_as_end(part.end)

        try:
            changes = yield from self._core.call_with_retry(
                part.start, lambda _: watch, deadline_ms, patient=True, extended=part.has_begun, fits=fits
            )
        except Moved:
            cuts = yield from self._cuts(seen[-1].end_key, part.end, deadline_ms)
            return part, cuts
        except RequestRefusedError as error:
            if is_denial(error) or NO_ROOM_FOR_WATCH in str(error):
                return part, error
            return part, NotSupportedError(f"this cluster has no watches, only FlareDB does: {error}")
        except ClientError as error:
            return part, error
        return part, changes

    def _cuts(self, first: bytes, end: bytes, deadline_ms: int) -> Plan[list[bytes]]:
        """The bounds of the regions from ``first`` on, as far as they are known after one request."""
        cuts = [first]
        yield AskPd(first, deadline_ms, LOOKUP_REGIONS)
        now_ms = self._core.now_ms()
        while (route := self._core.cache.find(cuts[-1], now_ms)) is not None:
            bound = route.region.end_key
            if not bound or (end and bound >= end):
                break
            cuts.append(bound)
        return cuts

    def _take_ended(self) -> None:
        """Take what the requests have brought. Errors: the first that a repetition does not cure."""
        ended, self._group.ended = self._group.ended, []
        failures = [outcome for outcome in ended if isinstance(outcome, Exception)]
        answers = [outcome for outcome in ended if not isinstance(outcome, Exception)]
        for part, outcome in answers:
            part.is_asked = False
            if isinstance(outcome, list):
                self._cut(part, outcome)
            elif isinstance(outcome, Changes):
                failures += self._take_changes(part, outcome)
            elif isinstance(outcome, ClientError) and not (part.has_begun and outcome.retryable):
                failures.append(outcome)
        if failures:
            raise failures[0]

    def _take_changes(self, part: _Part, changes: Changes) -> list[ClientError]:
        """Put the changes of a part in the queue. Returns the error for a gap before them."""
        part.has_begun = True
        part.after = changes.next
        if not self._places:
            return []
        if changes.lost:
            self._reach(part, changes.next)
            text = f"changes are missing: {changes.lost}. Read the range again, and watch from this error's revision"
            return [WatchLostError(text, self.revision, key=part.start)]
        for version, index, items in changes.entries:
            self._ready.extend([(part, version, index, item) for item in items])
        version, index, inner = changes.next
        if not inner:
            self._ready.append((part, version, index, None))
        return []

    def _cut(self, part: _Part, cuts: list[bytes]) -> None:
        """Cut a part at the bounds of its regions. Pre: ``_ready`` has nothing of it, as of all parts being asked."""
        number = part.number
        bounds = [part.start, *cuts, part.end]
        made = [_Part(start, end, part.after, has_begun=part.has_begun) for start, end in pairwise(bounds)]
        self._parts[number : number + 1] = made
        for later, each in enumerate(self._parts[number:], number):
            each.number = later
        if self._places:
            position = self._places[number][2]
            places = [(new.start, new.end, position) for new in made]
            self._places = (*self._places[:number], *places, *self._places[number + 1 :])
