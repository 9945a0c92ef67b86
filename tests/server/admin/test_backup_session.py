"""A store's part of a backup's moment: what it asks its core, in which order, and when it refuses."""

import asyncio
from typing import Any

import pytest

from flaredb.engine.memory import MemoryEngine
from flaredb.model.ids import StoreId
from flaredb.server.admin.backup import BackupSession
from flaredb.store.messages import AdminReceived, RequestsReceived
from flaredb.store.txn.read_times import ReadTimes
from flaredb.store.txn.safe_point import stage_safe_point
from flaredb.store.writes.pause import CheckPause, LedRegion, PauseState, PauseWrites, ResumeWrites
from flaredb.wire.backup_stream import Failed, Pause, Paused, Release, Released
from tests.store.harness import region

REGION = region(1)


class Core:
    """Answers as a store that leads one region, in the terms given for each look."""

    def __init__(self, terms: list[int], was_paused: bool = True) -> None:
        self.asked: list[str] = []
        self._terms = terms
        self._was_held = was_paused
        self.engine = MemoryEngine()
        self.session = BackupSession(self.submit, self.engine, StoreId(1))

    def submit(self, item: Any) -> None:
        if isinstance(item, RequestsReceived):
            for request in item.requests:
                self._answer(request.token, "a read", None)
            return
        assert isinstance(item, AdminReceived)
        if isinstance(item.command, CheckPause):
            led = LedRegion(REGION, self._terms.pop(0), 7)
            self._answer(item.token, "CheckPause", PauseState(True, (), (led,)))
        else:
            answer = self._was_held if isinstance(item.command, ResumeWrites) else isinstance(item.command, PauseWrites)
            self._answer(item.token, type(item.command).__name__, answer)

    def _answer(self, token: Any, asked: str, result: Any) -> None:
        self.asked.append(asked)
        sink, slot = token
        sink.answer(slot, result)

    def run(self) -> tuple[Any, Any]:
        async def both() -> tuple[Any, Any]:
            return await self.session._answer(Pause(1_000)), await self.session._answer(Release())

        return asyncio.run(both())


def test_writes_go_on_before_the_leadership_is_proved() -> None:
    core = Core([3, 3])
    paused, released = core.run()
    assert isinstance(paused, Paused)
    assert isinstance(released, Released)
    assert core.asked == ["PauseWrites", "CheckPause", "ResumeWrites", "a read", "CheckPause"]


@pytest.mark.parametrize(
    ("terms", "was_paused", "reason"),
    [([3, 5], True, "another leader"), ([3, 3], False, "long enough")],
    ids=["led again after another leader", "the hold ended too early"],
)
def test_a_view_that_may_lack_writes_is_refused(terms: list[int], was_paused: bool, reason: str) -> None:
    _, answer = Core(terms, was_paused).run()
    assert isinstance(answer, Failed)
    assert reason in answer.reason


def test_a_view_comes_with_the_safe_point_of_its_rows() -> None:
    core = Core([3, 3])
    stage_safe_point(ReadTimes(), 40, batch := core.engine.batch())
    core.engine.write(batch)
    assert core.run()[0].safe_point == 40
