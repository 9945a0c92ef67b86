"""Commands that are decided key by key do the same as if they were decided at once."""

from typing import Any

import pytest

from flaredb.txn.answers import CommitAnswer, Locked, PrewriteAnswer, RollbackAnswer
from flaredb.txn.commands import BatchRollback, PessimisticRollback, ResolveLock, WriteCommand
from flaredb.txn.decide import ts_read
from flaredb.txn.parts import InParts
from tests.txn.clients import World
from tests.txn.harness import DO, Rows

A, B, C = b"a", b"b", b"c"


class RowsInParts(Rows):
    """Rows on which each command is decided in parts of one key."""

    def run(self, command: WriteCommand) -> Any:
        self.max_ts = max(self.max_ts, ts_read(command))
        parts = InParts(command, 1)
        decision = None
        while decision is None:
            decision = parts.go_on(self, self.max_ts, self.safe_point)
        self.apply(decision.operations)
        return decision.answer


@pytest.fixture
def rows() -> RowsInParts:
    return RowsInParts()


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(2000, 2010))
def test_random_histories(seed: int) -> None:
    World(seed, RowsInParts()).run(1000)


def test_all_parts_succeed(rows: RowsInParts) -> None:
    rows.write(10, 20, {A: b"a", B: b"b", C: None})
    assert (rows.value(A), rows.value(B), rows.value(C)) == (b"a", b"b", None)
    assert rows.prewrite(10, {A: b"a", B: b"b", C: None}) == PrewriteAnswer(min_commit_ts=20)
    rows.lock(30, 30, A, C)
    rows.run(PessimisticRollback(30, 30, [A, B, C]))
    assert rows.prewrite(40, {A: b"", C: b""}) == PrewriteAnswer()
    rows.run(ResolveLock({40: 50}, [A, C]))
    assert rows.commit(40, 50, C, A) == CommitAnswer(50)


def test_nothing_is_written_if_a_later_part_is_refused(rows: RowsInParts) -> None:
    rows.prewrite(10, {B: b"b"})
    assert isinstance(rows.prewrite(20, {A: b"", B: b"", C: b""}).errors[0], Locked)
    assert rows.prewrite(30, {A: b"a"}) == PrewriteAnswer()
    assert rows.commit(30, 40, A, C).error is not None
    assert rows.commit(30, 40, A) == CommitAnswer(40)
    answer: RollbackAnswer = rows.run(BatchRollback([C, A], 30))
    assert answer.error is not None
    assert rows.prewrite(30, {C: b"c"}) == PrewriteAnswer(), "it was not rolled back there"


def test_what_belongs_to_a_key_goes_with_it(rows: RowsInParts) -> None:
    rows.lock(10, 12, A)
    rows.lock(10, 15, B, primary=A)
    fields = {"for_update_ts": 15, "pessimistic_actions": [DO, DO]}
    assert rows.prewrite(10, {A: b"", B: b""}, for_update_ts_constraints={1: 12}, **fields).errors
    assert rows.prewrite(10, {A: b"", B: b""}, for_update_ts_constraints={0: 12, 1: 15}, **fields) == PrewriteAnswer()
