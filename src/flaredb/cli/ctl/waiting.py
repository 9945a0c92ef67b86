"""Waits until an operator has ended or a store is drained."""

from __future__ import annotations

import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, TypeVar

from flaredb.cli.ctl.operator_view import duration_text
from flaredb.cli.ctl.order_results import covers, is_filling, unfinished
from flaredb.cli.terminal import echo, open_console
from flaredb.local.waiting import pause
from flaredb.model.errors import FlareDBError
from flaredb.status.operator_line import OperatorLine, outcome_of, parse_operator, status_of
from flaredb.status.pd_answers import Region
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from flaredb.status.words import count, some_regions

DEFAULT_TIMEOUT_S = 3_600.0
POLL_S = 0.5
_T = TypeVar("_T")
OUTAGE_S = 30.0
"""How long PD may be unreachable while a command waits, for example during a restart."""

PIECES_MAX = 10_000
RATE_WINDOW_S = 30.0
STALL_S = 20.0
"""After this long without progress, ask PD for the reason."""

LINE_EVERY_S = 5.0
"""Minimum interval between progress lines when standard error is not a terminal."""


class CtlFailed(FlareDBError):
    """The order was not carried out; the message has the current state."""


@dataclass(frozen=True, slots=True)
class Clock:
    """The clock; tests replace it."""

    now_s: Callable[[], float] = time.monotonic
    pause: Callable[[float], None] = pause


def order_and_wait(pd: Pd, body: dict[str, Any], timeout_s: float, clock: Clock | None = None) -> str:
    """Add an operator and wait for its end. Returns a sentence about its success.

    Errors: CtlFailed if it ends without success, or not in time.
    """
    clock = clock or Clock()
    region_id = body.get("region_id") or body["source_region_id"]
    before = _if_known(lambda: pd.region(region_id))
    earlier = {line for line, _, _ in _ended(pd, _newest(pd, region_id))}
    pd.post("/operators", body)
    if before is None:
        raise CtlFailed(f"region {region_id} was not known before the order; see operator check {region_id}")
    order = _Order(pd, body, before, earlier)
    end_s = clock.now_s() + timeout_s
    while not (result := _asked_again(order.look, clock)):
        if clock.now_s() >= end_s:
            raise CtlFailed(
                f"region {region_id}: {body['name']} is still in progress after {duration_text(timeout_s)}; check it "
                f"with operator check {order.awaited_id or region_id}"
            )
        clock.pause(POLL_S / 5)
    return f"region {region_id}: {result}"


@dataclass(slots=True)
class _Order:
    """An order that PD has accepted. ``earlier``: the operators that had ended before."""

    pd: Pd
    body: dict[str, Any]
    before: Region
    earlier: set[OperatorLine]
    awaited_id: int = 0
    """The region, or the piece of it, that was last seen unfinished."""

    def look(self) -> str:
        """The order's success in words; "" while it goes on. Errors: CtlFailed."""
        name, region_id = self.body["name"], self.before.id
        is_first, self.awaited_id = not self.awaited_id, self.awaited_id or region_id
        newest = _newest(self.pd, self.awaited_id)
        if _goes_on(newest):
            return ""
        pieces = self._pieces()
        if not covers(pieces, self.before):
            return ""
        ids = {region_id, *(piece.id for piece in pieces)}
        ended = [
            each for each in _ended(self.pd, newest) if each[0] not in self.earlier and int(each[0].region_id) in ids
        ]
        left = unfinished(self.body, self.before, pieces, [line for line, status, _ in ended if status == "SUCCESS"])
        if not left:
            return f"{name} is done"
        failures = [f"{status.lower()}{why and ': '}{why}" for _, status, why in ended if status != "SUCCESS"]
        for piece in left:
            fills = is_filling(self.body, piece) and not failures
            if fills or not piece.leader_store_id or _goes_on(_newest(self.pd, piece.id)):
                self.awaited_id = piece.id
                return ""
        if list(map(_placement, pieces)) != list(map(_placement, self._pieces())):
            return ""  # an operator has ended between the questions
        if name == "scatter-region" and is_first and not ended:
            return "there was nothing to do"
        if failures:
            raise CtlFailed(f"region {region_id}: {name} ended as {failures[-1]}")
        if ended:
            which = some_regions([piece.id for piece in left])
            raise CtlFailed(f"region {region_id}: {name} was given up or changed for {which}; see operator history")
        raise CtlFailed(
            f"region {region_id}: PD no longer knows of {name}, as after a restart; check the result with region "
            f"{left[0].id}"
        )

    def _pieces(self) -> list[Region]:
        return self.pd.regions_between(self.before.start_key, self.before.end_key, PIECES_MAX)


def _placement(region: Region) -> object:
    return region.id, region.version, region.conf_ver, region.leader_store_id


def _newest(pd: Pd, region_id: int) -> str:
    return _if_known(lambda: pd.get(f"/operators/{region_id}")) or ""


def _goes_on(newest: str) -> bool:
    """True if a manual operator runs, or the one that has to precede a resumed move."""
    status, text, _ = status_of(newest)
    line = parse_operator(text)
    return status == "RUNNING" and (line is None or _is_manual(line) or line.name == "leave-joint-state")


def _is_manual(line: OperatorLine) -> bool:
    return "admin" in line.kind or line.name.startswith(("admin-", "scatter-"))


def _ended(pd: Pd, newest: str) -> list[tuple[OperatorLine, str, str]]:
    """The manual operators that have ended, with status and reason. Stock PD tells these only of a region's newest."""
    status, text, reason = status_of(newest)
    history = [(each, *outcome_of(each)) for each in _if_known(lambda: pd.ended_operators(0)) or ()]
    return [
        (line, outcome, why)
        for each, outcome, why in (*history, (text, status, reason))
        if outcome not in ("", "RUNNING") and (line := parse_operator(each)) and _is_manual(line)
    ]


@dataclass(slots=True)
class DrainProgress:
    """Progress of a drain: ``left`` of ``of`` regions remain."""

    left: int
    of: int
    rate: float = 0.0
    """Recent pace in regions per second."""

    why: str = ""
    """PD's explanation if nothing has moved for a while."""

    @property
    def text(self) -> str:
        """The progress as a sentence."""
        if not self.left:
            return "no region left; waiting for PD to mark it as Tombstone"
        parts = [f"{self.left:,} of {count(self.of, 'region')} left"]
        if self.rate and not self.why:
            parts.append(f"{self.rate:.1f}/s, about {duration_text(self.left / self.rate)} to go")
        if self.why:
            parts.append(self.why)
        return "; ".join(parts)


def wait_for_tombstone(
    pd: Pd, store_id: int, timeout_s: float, tell: Callable[[DrainProgress], None], clock: Clock | None = None
) -> dict[str, Any]:
    """Wait until the store is a tombstone and return its object, or {} if its record was deleted since.

    Errors: CtlFailed if the drain was cancelled, or does not end in time; PdUnreachable.
    """
    found: dict[str, Any] = {}
    left = 0

    def look() -> dict[int, int]:
        nonlocal found, left
        answer = _if_known(lambda: pd.store(store_id))
        if answer is None or answer.state == "Tombstone":
            found = dict(answer.raw) if answer else {}
            return {}
        state, left = answer.state, answer.regions
        if not answer.is_draining:
            raise CtlFailed(f"store {store_id} is {state} again with {count(left, 'region')}: the drain was cancelled")
        return {store_id: left}

    if not follow_drain(pd, look, timeout_s, tell, clock or Clock()):
        raise CtlFailed(
            f"store {store_id} still has {count(left, 'region')} after {duration_text(timeout_s)}; the drain "
            f"continues: check it with store {store_id} or why store {store_id}"
        )
    return found


def follow_drain(
    pd: Pd, look: Callable[[], dict[int, int]], timeout_s: float, tell: Callable[[DrainProgress], None], clock: Clock
) -> bool:
    """Wait until ``look``, which counts the regions by store, finds no store. False if that takes too long."""
    began_s = changed_s = clock.now_s()
    samples: deque[tuple[float, int]] = deque()
    most, why = 0, ""
    while stores := _asked_again(look, clock):
        now_s, left = clock.now_s(), sum(stores.values())
        most = max(most, left)
        if samples and samples[-1][1] != left:
            changed_s, why = now_s, ""
        samples.append((now_s, left))
        while samples[0][0] < now_s - RATE_WINDOW_S:
            samples.popleft()
        if now_s - changed_s >= STALL_S and not why:
            why = _why_store(pd, max(stores, key=stores.__getitem__))
        tell(DrainProgress(left, most, _rate(samples), why))
        if now_s - began_s >= timeout_s:
            return False
        clock.pause(POLL_S)
    return True


@contextmanager
def told(name: int | str, kind: str = "store") -> Iterator[Callable[[DrainProgress], None]]:
    """Show the progress of a drain on standard error: a bar on a terminal, otherwise a line at intervals."""
    if not sys.stderr.isatty():
        yield _Lines(name, Clock(), kind).tell
        return
    from rich.progress import BarColumn, Progress, TextColumn

    columns = (TextColumn("draining {task.fields[what]}", markup=False), BarColumn(), TextColumn("{task.description}"))
    with Progress(*columns, console=open_console(stderr=True), transient=True) as progress:
        task = progress.add_task("", what=f"{kind} {name}", total=None)

        def tell(drain: DrainProgress) -> None:
            progress.update(task, description=drain.text, total=drain.of or 1, completed=drain.of - drain.left)

        yield tell


class _Lines:
    """Shows progress as lines: the first and any new explanation at once, other changes at intervals."""

    def __init__(self, name: int | str, clock: Clock, kind: str = "store") -> None:
        self._what = f"{kind} {name}"
        self._clock = clock
        self._told: tuple[int, str] | None = None
        self._told_s = 0.0

    def tell(self, drain: DrainProgress) -> None:
        """Print a line if there is something new to say."""
        now_s = self._clock.now_s()
        new = (drain.left, drain.why)
        if new == self._told:
            return
        is_due = self._told is None or now_s - self._told_s >= LINE_EVERY_S or drain.why != self._told[1]
        if is_due or not drain.left:
            echo(f"{self._what}: {drain.text}", err=True)
            self._told, self._told_s = new, now_s


def _rate(samples: deque[tuple[float, int]]) -> float:
    (first_s, first), (last_s, last) = samples[0], samples[-1]
    return max(0.0, (first - last) / (last_s - first_s)) if last_s > first_s else 0.0


def _why_store(pd: Pd, store_id: int) -> str:
    """PD's explanation for a store; stock PD has none."""
    try:
        return pd.explanation(f"/why/store/{store_id}").text
    except (PdRefused, PdUnreachable):
        return f"nothing has moved for {STALL_S:.0f} s"


def _if_known(ask: Callable[[], _T]) -> _T | None:
    try:
        return ask()
    except PdRefused as refused:
        # Stock PD answers 500 for an unknown operator.
        if refused.status == 404 or "operator not found" in str(refused):
            return None
        raise


def _asked_again(ask: Callable[[], _T], clock: Clock) -> _T:
    """Repeat a request until PD answers, for OUTAGE_S at most."""
    end_s = clock.now_s() + OUTAGE_S
    while True:
        try:
            return ask()
        except (PdUnreachable, PdRefused) as error:
            is_outage = not isinstance(error, PdRefused) or error.status == 503  # as during an election
            if not is_outage or clock.now_s() >= end_s:
                raise
            clock.pause(POLL_S)
