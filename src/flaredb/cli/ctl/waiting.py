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
from flaredb.cli.terminal import echo, open_console
from flaredb.local.waiting import pause
from flaredb.model.errors import FlareDBError
from flaredb.status.operator_line import status_of
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from flaredb.status.words import count

DEFAULT_TIMEOUT_S = 3_600.0
POLL_S = 0.5
_T = TypeVar("_T")
OUTAGE_S = 30.0
"""How long PD may be unreachable while a command waits, for example during a restart."""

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
    path = f"/operators/{region_id}"
    before = _if_known(lambda: pd.get(path))
    pd.post("/operators", body)
    end_s = clock.now_s() + timeout_s
    first, done = None, f"region {region_id}: {body['name']} is done"
    while True:
        text = _asked_again(lambda: _if_known(lambda: pd.get(path)), clock)
        if text is None and first is not None:
            if not _is_placed(pd, body, clock):
                raise CtlFailed(
                    f"region {region_id}: PD no longer knows of {body['name']}, as after a restart; check the result "
                    f"with region {region_id}"
                )
            return done
        if text is None or text == before:
            return f"region {region_id}: there was nothing to do"
        status, line, reason = status_of(text)
        operator = line.partition("startAt:")[0]
        first = first or operator
        if status == "SUCCESS":
            # A later operator has finished the move, or has cleaned up after it. Balance begins only after its end.
            is_successor = operator != first and not operator.startswith("balance-")
            if is_successor and body["name"] == "transfer-peer" and not _is_placed(pd, body, clock):
                raise CtlFailed(f"region {region_id}: transfer-peer was given up or changed; see operator history")
            return done
        if status != "RUNNING":
            why = f": {reason}" if reason else ""
            raise CtlFailed(f"region {region_id}: {body['name']} ended as {status.lower() or text}{why}")
        if clock.now_s() >= end_s:
            raise CtlFailed(
                f"region {region_id}: {body['name']} is still in progress after {duration_text(timeout_s)}; check it "
                f"with operator check {region_id}"
            )
        clock.pause(POLL_S / 5)


def _is_placed(pd: Pd, body: dict[str, Any], clock: Clock) -> bool:
    """True if the order is for a new voter, and the region's voters are as it asks."""
    if body["name"] not in ("transfer-peer", "add-peer"):
        return False
    region = _asked_again(lambda: _if_known(lambda: pd.region(body["region_id"])), clock)
    voters = {peer.store_id for peer in region.peers if peer.role == "Voter"} if region else set()
    return body.get("to_store_id", body.get("store_id")) in voters and body.get("from_store_id") not in voters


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
    clock = clock or Clock()
    began_s = changed_s = clock.now_s()
    samples: deque[tuple[float, int]] = deque()
    most, why = 0, ""
    while True:
        answer = _asked_again(lambda: _if_known(lambda: pd.store(store_id)), clock)
        now_s = clock.now_s()
        if answer is None:
            return {}
        state, left = answer.state, answer.regions
        if state == "Tombstone":
            return dict(answer.raw)
        if not answer.is_draining:
            raise CtlFailed(f"store {store_id} is {state} again with {count(left, 'region')}: the drain was cancelled")
        most = max(most, left)
        if samples and samples[-1][1] != left:
            changed_s, why = now_s, ""
        samples.append((now_s, left))
        while samples[0][0] < now_s - RATE_WINDOW_S:
            samples.popleft()
        if now_s - changed_s >= STALL_S and not why:
            why = _why_store(pd, store_id)
        tell(DrainProgress(left, most, _rate(samples), why))
        if now_s - began_s >= timeout_s:
            raise CtlFailed(
                f"store {store_id} still has {count(left, 'region')} after {duration_text(timeout_s)}; the drain "
                f"continues: check it with store {store_id} or why store {store_id}"
            )
        clock.pause(POLL_S)


@contextmanager
def told(store_id: int) -> Iterator[Callable[[DrainProgress], None]]:
    """Show the progress of a drain on standard error: a bar on a terminal, otherwise a line at intervals."""
    if not sys.stderr.isatty():
        yield _Lines(store_id, Clock()).tell
        return
    from rich.progress import BarColumn, Progress, TextColumn

    columns = (TextColumn("draining store {task.fields[store]}"), BarColumn(), TextColumn("{task.description}"))
    with Progress(*columns, console=open_console(stderr=True), transient=True) as progress:
        task = progress.add_task("", store=store_id, total=None)

        def tell(drain: DrainProgress) -> None:
            progress.update(task, description=drain.text, total=drain.of or 1, completed=drain.of - drain.left)

        yield tell


class _Lines:
    """Shows progress as lines: the first and any new explanation at once, other changes at intervals."""

    def __init__(self, store_id: int, clock: Clock) -> None:
        self._store_id = store_id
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
            echo(f"store {self._store_id}: {drain.text}", err=True)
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
        except PdUnreachable:
            if clock.now_s() >= end_s:
                raise
            clock.pause(POLL_S)
