"""Values expire: never early, not much later, and for good. The value that one of them replaced never returns.

Times are those of this process's monotonic clock, which no fault sets.
"""

import math
import random
import time
from dataclasses import dataclass
from functools import partial
from typing import Any

from tests.chaos.history import Outcome
from tests.chaos.load import REGION_LETTERS
from tests.chaos.workload import Setting, Workload
from tests.patience import HANG_S

STAGES = (b"replaced", b"expiring", None)
"""What a key holds, in this order."""
TTLS_S = (0.5, 2.0, 5.0)
ROUNDING_S = 0.02
LATE_S = 3.0
RECENT, OLDER = 30, 10
"""How many keys of each age a read has."""


@dataclass(slots=True)
class Value:
    """What is known of one key."""

    key: bytes
    stage: int = 0
    """It has reached this one of STAGES."""
    stage_max: int = 2
    earliest_s: float = math.inf
    latest_s: float = math.inf

    def see(self, found: bytes | None, began_s: float, ended_s: float) -> None:
        """Check the result of a read. Errors: AssertionError."""
        stage = STAGES.index(found)
        assert stage >= self.stage, f"{found!r} is back: {self}"
        assert stage <= self.stage_max, f"a put that failed was applied: {self}"
        assert found or ended_s >= self.earliest_s, f"expired at least {self.earliest_s - ended_s:.2f} s early: {self}"
        assert not found or began_s <= self.latest_s, f"has not expired at {began_s}: {self}"
        self.stage = stage


class Expiry(Workload):
    KINDS = ("put with ttl", "read of ttls")

    def __init__(self, setting: Setting) -> None:
        self.values: list[Value] = []
        super().__init__(setting, [("expiring", self._run_writer), ("expired", self._run_reader)])

    def _check_end(self, now: Any) -> None:
        self._read(self.values, HANG_S)

    def _run_writer(self, _name: str, chance: random.Random) -> None:
        number = 0
        while self._goes_on():
            number += 1
            value = Value(b"%b-ttl/%06d" % (chance.choice(REGION_LETTERS).encode(), number))
            if self._attempt("put", self.db.put, value.key, STAGES[0])[0] is not Outcome.DONE:
                continue
            ttl_s = chance.choice(TTLS_S)
            value.earliest_s = time.monotonic() + ttl_s - ROUNDING_S - self.setting.clock_error_s
            put = partial(_put, value.key, ttl_s)
            call = chance.choice([partial(put, self.db), partial(self._transact, put, chance)])
            outcome, _ = self._attempt("put with ttl", call)
            if outcome is Outcome.DONE:
                value.stage, value.latest_s = 1, time.monotonic() + ttl_s + LATE_S + self.setting.clock_error_s
            elif outcome is Outcome.REFUSED:
                value.stage_max = 0
            self.values.append(value)

    def _run_reader(self, _name: str, chance: random.Random) -> None:
        while self._goes_on():
            older = self.values[:-RECENT]
            if chosen := self.values[-RECENT:] + chance.sample(older, min(OLDER, len(older))):
                self._attempt("read of ttls", self._read, chosen)

    def _read(self, values: list[Value], timeout: float | None = None) -> None:
        began_s = time.monotonic()
        found = self.db.get_many([value.key for value in values], timeout=timeout)
        ended_s = time.monotonic()
        for value, each in zip(values, found, strict=True):
            value.see(each, began_s, ended_s)


def _put(key: bytes, ttl_s: float, target: Any) -> None:
    target.put(key, STAGES[1], ttl=ttl_s)
