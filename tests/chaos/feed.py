"""Watches get every committed change once, in commit order, also when they are resumed within a transaction.

Each transaction counts in one region and leaves a note in the next, so a watcher knows exactly which event must come.
"""

import random
from functools import partial
from typing import Any

from tests.chaos.history import Outcome
from tests.chaos.workload import Setting, Workload
from tests.patience import HANG_S

START, END = b"f~", b"g!"
HEAD, NOTES = b"f~head", b"g note/"
RESUME_SHARE = 0.1


class Follower:
    """A watch, and what it has returned."""

    def __init__(self, db: Any) -> None:
        self._db = db
        with db.snapshot(timeout=HANG_S) as now:
            self.watch = db.watch(START, END, after=now, old_values=True)
        self.notes: list[bytes] = []
        self._count = 0
        self._last: Any = None

    def resume(self) -> None:
        """Go on with a new watch."""
        if self._last is not None:
            before, self.watch = self.watch, self._db.watch(START, END, after=self._last.revision, old_values=True)
            before.close()

    def see(self, event: Any) -> None:
        """Errors: AssertionError unless this is the next change."""
        last_ts = self._last.commit_ts if self._last else 0
        if self._count == len(self.notes):
            before = b"%d" % self._count if self._count else None
            self._count += 1
            is_next = (event.key, event.old_value, event.value) == (HEAD, before, b"%d" % self._count)
            is_next &= event.commit_ts > last_ts
        else:
            is_next = (event.key, event.commit_ts) == (_note_key(self._count), last_ts)
            self.notes.append(event.value)
        assert is_next, f"a watch returned {event} after {self._last}"
        self._last = event


class Feed(Workload):
    KINDS = ("watched commit", "event", "event after resuming")

    def __init__(self, setting: Setting) -> None:
        self.followers: dict[str, Follower] = {}
        """By the kind of their calls."""
        writers = [(f"feeder-{number}", self._run_writer) for number in range(2)]
        super().__init__(setting, [*writers, *((kind, self._run_follower) for kind in self.KINDS[1:])])

    def _prepare(self) -> None:
        self.followers = {kind: Follower(self.db) for kind in self.KINDS[1:]}

    def _check_end(self, now: Any) -> None:
        notes = [note for _, note in now.items(NOTES)]
        self._check_notes(notes)
        assert len(set(notes)) == len(notes), "a transaction was applied twice"
        for follower in self.followers.values():
            while len(follower.notes) < len(notes):
                event = follower.watch.next(HANG_S)
                assert event is not None, f"a watch has returned {len(follower.notes)} of {len(notes)} commits"
                follower.see(event)
            assert follower.notes[: len(notes)] == notes, "a watch returned other values than the database has"

    def _run_writer(self, name: str, chance: random.Random) -> None:
        number = 0
        while self._goes_on():
            number += 1
            note = b"%b/%d" % (name.encode(), number)
            self._attempt("watched commit", self._transact, partial(_append, note), chance, note=note)

    def _run_follower(self, kind: str, chance: random.Random) -> None:
        follower = self.followers[kind]
        while not self._stop.is_set():
            outcome, event = self._attempt("wait for an event", follower.watch.next, 1.0)
            if event is not None:
                follower.see(event)
                self.outcomes[kind, Outcome.DONE] += 1
                if kind != "event" and chance.random() < RESUME_SHARE:
                    self._attempt("resume", follower.resume)
            elif outcome is not Outcome.DONE:
                self._goes_on()


def _append(note: bytes, txn: Any) -> None:
    txn.put(_note_key(txn.increment(HEAD)), note)


def _note_key(number: int) -> bytes:
    return b"%b%08d" % (NOTES, number)
