"""Tells a store that keeps exiting from one that is restarted. A process that is killed cannot note that, so each one
notes its start in the data directory, and an orderly stop removes all these notes."""

from contextlib import suppress
from itertools import pairwise

from flaredb.engine.base import CF_META, Engine, EngineError
from flaredb.model.keys import STARTS_KEY
from flaredb.wire.records import dump_record, load_record

EXITS_MIN = 3
STARTS_KEPT = 100
STEADY_S_MIN = 30
STEADY_S_MAX = 900
"""A series of exits has ended once a process runs twice as long as its last ones did, within these limits."""


class ExitHistory:
    """Times are Unix seconds. Errors of the constructor: EngineError, StateCorrupted."""

    def __init__(self, engine: Engine, started_s: int) -> None:
        self._engine = engine
        data = engine.get(CF_META, STARTS_KEY)
        earlier = load_record(data, list[int]) if data is not None else []
        if earlier and not 0 <= started_s - earlier[-1] <= STEADY_S_MAX:
            earlier = earlier[-1:]
        self._starts = [*earlier[-STARTS_KEPT:], started_s]

    def repeated_exits(self, now_s: int) -> int:
        """The length of a series of exits that may still go on; 0 if there is none."""
        exits = len(self._starts) - 1
        longest_s = max((end - start for start, end in pairwise(self._starts[-EXITS_MIN:])), default=0)
        steady_s = min(max(2 * longest_s, STEADY_S_MIN), STEADY_S_MAX)
        return exits if exits >= EXITS_MIN and abs(now_s - self._starts[-1]) < steady_s else 0

    def note_start(self) -> None:
        """The process is about to serve. Errors: EngineError."""
        batch = self._engine.batch()
        batch.put(CF_META, STARTS_KEY, dump_record(self._starts))
        self._engine.write(batch)
        self._engine.sync()

    def note_stop(self) -> None:
        """The process was told to stop. Closing the engine saves this."""
        with suppress(EngineError):
            batch = self._engine.batch()
            batch.delete(CF_META, STARTS_KEY)
            self._engine.write(batch)
