"""The check of transactions that delete and protect ranges: run one after the other, they must read what they did read.

Their order is that of their commit timestamps. A range delete leaves nothing in the values, so the order cannot be
found from the reads alone, as serializability.py does it.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, groupby
from typing import NamedTuple

from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.snapshot_isolation import Version
from flaredb.txn.times import physical_ms


class Put(NamedTuple):
    """With None, the key is deleted."""

    key: bytes
    value: bytes | None
    ttl_ms: int = 0


class Add(NamedTuple):
    """An add to a counter."""

    key: bytes
    amount: int


class Clear(NamedTuple):
    """A range delete."""

    low: bytes
    high: bytes
    is_blind: bool = True
    """False: the client has deleted the keys that it found, so a write that it did not see has no conflict with it."""


class Seen(NamedTuple):
    """All rows of a range, or their number."""

    low: bytes
    high: bytes
    rows: Mapping[bytes, bytes] | int


Step = Put | Add | Clear | Seen


@dataclass(slots=True, eq=False)
class Attempt:
    """One transaction as its client saw it. The outcome stays UNKNOWN only if no row tells it either."""

    number: int
    invoked: int
    returned: int = 0
    outcome: Outcome = Outcome.OPEN
    """DONE: the client has heard of the commit."""
    start_ts: int = 0
    commit_ts: int = 0
    locked_ts: int = 0
    """Its start, or its last lock: no range delete may commit on a key that it writes between this and its commit."""
    read_ts: tuple[int, ...] = ()
    """If it commits nothing, its reads hold at one of these."""
    steps: list[Step] = field(default_factory=list)


class _Cell(NamedTuple):
    """What a key holds."""

    value: bytes | None = None
    expires_ms: int = 0
    """From then on it may be gone."""
    doubted: int = 0
    """It may hold anything, because of a transaction with an unknown outcome that ended at this moment."""

    def may_be(self, value: bytes | None, ts: int) -> bool:
        return bool(self.doubted) or value == self.value or (value is None and 0 < self.expires_ms <= physical_ms(ts))


_State = dict[bytes, _Cell]
_NEVER = 1 << 63


class Replay:
    """The states that the keys have gone through. ``violations``: what contradicts strict serializability."""

    def __init__(self, keys: Sequence[bytes], attempts: Sequence[Attempt]) -> None:
        self._keys = keys
        self._times = [0]
        self._states: list[_State] = [dict.fromkeys(keys, _Cell())]
        self._writers = [each for each in attempts if each.commit_ts or each.outcome is Outcome.UNKNOWN]
        self.violations = [*self._write(), *self._read(attempts), *self._missed_conflicts()]

    def _write(self) -> Iterator[str]:
        def place(attempt: Attempt) -> int:
            return attempt.commit_ts or attempt.start_ts

        for ts, same in groupby(sorted(self._writers, key=place), place):
            # Stores choose some timestamps. Whoever has the same one from PD has seen those commits.
            waiting = sorted(same, key=lambda each: any(isinstance(step, Clear) for step in each.steps))
            state = self._states[-1]
            while waiting:
                first = next((each for each in waiting if not self._run(each, state, ts)[1]), waiting[0])
                waiting.remove(first)
                state, wrong = self._run(first, state, ts)
                if wrong:
                    yield f"R{first.number}, committed at {ts}, is not serializable: it {wrong}"
            self._times.append(ts)
            self._states.append(state)

    def _read(self, attempts: Sequence[Attempt]) -> Iterator[str]:
        done = [each for each in attempts if each.outcome is Outcome.DONE]
        ended = sorted((each.returned, each.commit_ts) for each in done)
        newest = [0, *accumulate((ts for _, ts in ended), max)]
        for each in done:
            floor_ts = newest[bisect_left(ended, (each.invoked,))]
            times = [ts for ts in ((each.commit_ts,) if each.commit_ts else each.read_ts) if ts >= floor_ts]
            if not times:
                yield f"R{each.number} comes before the commit at {floor_ts}, which had been reported when it began"
            elif not each.commit_ts and all(found := [self._only_reads(each, ts) for ts in times]):
                yield f"R{each.number}, at {times[0]}, is not serializable: it {found[0]}"

    def _missed_conflicts(self) -> Iterator[str]:
        steps = ((each, step) for each in self._writers if each.commit_ts for step in each.steps)
        blind = sorted((each.commit_ts, step) for each, step in steps if isinstance(step, Clear) and step.is_blind)
        for each in self._writers:
            keys = [step.key for step in each.steps if isinstance(step, Put)]
            for ts, clear in blind[bisect_left(blind, (each.locked_ts + 1,)) : bisect_left(blind, (each.commit_ts,))]:
                if any(clear.low <= key < clear.high for key in keys):
                    yield f"R{each.number} is not serializable: it had no conflict with {clear}, committed at {ts}"

    def _only_reads(self, attempt: Attempt, ts: int) -> str:
        before = self._states[bisect_right(self._times, ts) - 1]
        after, wrong = self._run(attempt, before, ts)
        changed = [key for key, cell in before.items() if not cell.may_be(after[key].value, ts)]
        return wrong or (f"has committed nothing, but should have changed {changed}" if changed else "")

    def _run(self, attempt: Attempt, before: _State, ts: int) -> tuple[_State, str]:
        """The state after a transaction, and what it cannot have read."""
        state, wrong = dict(before), ""
        for step in attempt.steps:
            if isinstance(step, Seen):
                wrong = wrong or ("" if attempt.outcome is Outcome.UNKNOWN else self._misread(step, state, ts))
                continue
            for key in self._keys_of(step):
                cell = state[key]
                if attempt.outcome is Outcome.UNKNOWN:
                    state[key] = _Cell(doubted=max(cell.doubted, attempt.returned or _NEVER))
                elif isinstance(step, Add):
                    state[key] = cell._replace(value=b"%d" % (int(cell.value or 0) + step.amount))
                elif cell.doubted > attempt.invoked or (cell.doubted and isinstance(step, Clear) and not step.is_blind):
                    continue
                elif isinstance(step, Put):
                    state[key] = _Cell(step.value, step.ttl_ms and physical_ms(attempt.start_ts) + step.ttl_ms)
                else:
                    state[key] = _Cell()
        return state, wrong

    def _keys_of(self, step: Step) -> Sequence[bytes]:
        if isinstance(step, Put | Add):
            return [step.key]
        return self._keys[bisect_left(self._keys, step.low) : bisect_left(self._keys, step.high)]

    def _misread(self, seen: Seen, state: _State, ts: int) -> str:
        cells = {key: state[key] for key in self._keys_of(seen)}
        if isinstance(seen.rows, int):
            least = sum(not cell.may_be(None, ts) for cell in cells.values())
            most = sum(bool(cell.doubted) or cell.value is not None for cell in cells.values())
            return "" if least <= seen.rows <= most else f"counted {seen}, where {least} to {most} keys are"
        for key in sorted({*cells, *seen.rows}):
            if not (cell := cells.get(key, _Cell())).may_be(seen.rows.get(key), ts):
                return f"read {seen.rows.get(key)!r:.40} of {key!r}, where {cell.value!r:.40} is"
        return ""

    def flaws_of_backup(self, moment: int, restored: Mapping[bytes, Version]) -> Iterator[str]:
        """A backup has all that was acknowledged before ``moment``, and no transaction in part."""
        shown = {version.start_ts for version in restored.values()}
        due = dict.fromkeys(self._keys, 0)
        for each in self._writers:
            if each.start_ts in shown or (each.outcome is Outcome.DONE and each.returned < moment):
                for key in (key for step in each.steps if not isinstance(step, Seen) for key in self._keys_of(step)):
                    due[key] = max(due[key], each.commit_ts)
        for key, ts in due.items():
            version = restored.get(key, Version(0, 0, None))
            first = bisect_right(self._times, max(ts, version.commit_ts)) - 1
            written = self._states[bisect_right(self._times, version.commit_ts) - 1][key]
            value = None if 0 < written.expires_ms <= physical_ms(ts) else version.value
            cells = [state[key] for state in self._states[first:]]
            if not any(cell.may_be(each, _NEVER) for cell in cells for each in (value, version.value)):
                yield f"a restore gives {key!r} {version!r:.120}, which lacks the commit at {ts}"
