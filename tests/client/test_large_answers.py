"""Reads of large rows ask for as much as an answer holds, and for less where it was too much."""

from dataclasses import replace
from typing import Any

from flaredb.client.core.batches import SCOUT_KEYS, Batch, run_batch
from flaredb.client.core.scan_spec import ScanSpec
from flaredb.client.core.scans import FIRST_PAGE_ROWS, Cursor, next_page
from flaredb.model.commands import BatchGet, Scan
from flaredb.model.limits import MIB
from flaredb.model.outcomes import Cause, Refusal
from tests.client.driving import AskStore, Script, Together, region, route

KEYS = [b"%06d" % number for number in range(2_000)]
TOO_LARGE = Refusal(Cause.RAFT_ENTRY_TOO_LARGE, "the answer would be too large", size_bytes=64 * MIB)


class Server:
    """Answers batches of gets with values of one size, and refuses answers above 64 MiB."""

    def __init__(self, value_bytes: int) -> None:
        self.script = Script(route(region(7)))
        self.value = bytes(value_bytes)
        self.asked: list[int] = []
        self.refused = 0

    def get_many(self, keys: list[bytes]) -> dict[bytes, bytes]:
        batch = Batch(lambda items: BatchGet(0, [key for (key,) in items]), 6_000)
        results = self._run(run_batch(self.script.core, batch, [(key,) for key in keys]))
        return {key: value for rows in results for key, value in rows}

    def _run(self, plan: Any, _timeout: Any = None) -> Any:
        """What a driver does, one step after the other."""
        outcome = None
        while True:
            try:
                step = plan.send(outcome)
            except StopIteration as stop:
                return stop.value
            outcome = [self._run(part) for part in step.plans] if isinstance(step, Together) else self._answer(step)

    def _answer(self, step: Any) -> Any:
        assert isinstance(step, AskStore), step
        keys = step.command.keys  # type: ignore[union-attr]
        if len(keys) * len(self.value) > 64 * MIB:
            self.refused += 1
            return TOO_LARGE
        self.asked.append(len(keys))
        return [(key, self.value) for key in keys]


def test_many_large_values_come_in_answers_of_about_a_mebibyte() -> None:
    server = Server(100_000)
    assert len(server.get_many(KEYS)) == len(KEYS)
    assert server.asked[0] == SCOUT_KEYS
    assert max(server.asked[1:]) * 100_000 <= MIB
    server.asked.clear()
    server.get_many(KEYS[:100])
    assert len(server.asked) == 10, "the size is known now"


def test_small_values_still_come_many_at_a_time() -> None:
    server = Server(100)
    server.get_many(KEYS)
    assert server.asked == [SCOUT_KEYS, 512, 512, 512, 448]


def test_batches_may_be_set_smaller_than_the_first_look() -> None:
    server = Server(100)
    server.script.core.options = replace(server.script.core.options, batch_keys_max=2)
    server.get_many(KEYS[:5])
    assert len(server.get_many(KEYS[:5])) == 5, "the size is known now"


def test_a_batch_whose_answer_would_be_too_large_is_cut() -> None:
    server = Server(5 * MIB // 2)
    server.script.core.row_bytes = 10
    assert len(server.get_many(KEYS[:200])) == 200
    assert server.refused == 1


def test_a_page_whose_rows_are_too_large_is_asked_for_again_with_fewer() -> None:
    script = Script(route(region(7)))
    cursor = Cursor(ScanSpec(b"", b""))
    step = script.start(next_page(script.core, cursor, script.core.deadline(5)))
    assert isinstance(step.command, Scan)
    assert step.command.limit == FIRST_PAGE_ROWS
    step = script.say(TOO_LARGE)
    assert (step.command.start, step.command.limit) == (b"", 4)
    rows = [(b"%d" % number, bytes(5 * MIB)) for number in range(4)]
    assert script.say(rows) == ("done", rows)
    step = script.start(next_page(script.core, cursor, script.core.deadline(5)))
    assert (step.command.start, step.command.limit) == (b"3\0", 1)
