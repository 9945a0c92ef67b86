"""Background tasks: what fails is told, and what must go on begins anew."""

import asyncio
import logging

import pytest

from flaredb.rpc import background
from flaredb.rpc.background import Background
from tests.patience import HANG_S

log = logging.getLogger("flaredb.test")


def failures(caplog: pytest.LogCaptureFixture) -> list[dict[str, str]]:
    return [record.fields for record in caplog.records if record.message == "a background task failed"]  # type: ignore[attr-defined]


async def test_a_task_that_is_kept_up_survives_its_errors(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(background, "RESTART_SECONDS", 0.0)
    tasks = Background(log)
    third = asyncio.Event()
    starts: list[int] = []

    async def work() -> None:
        starts.append(len(starts))
        if len(starts) < 3:
            raise OSError("statvfs failed")
        third.set()
        await asyncio.Event().wait()

    tasks.keep_up("heartbeats", work)
    async with asyncio.timeout(HANG_S):
        await third.wait()
    assert failures(caplog) == [{"task": "heartbeats", "error": "statvfs failed"}] * 2
    assert all(record.exc_info for record in caplog.records)
    await tasks.stop()
    assert (len(tasks), len(starts)) == (0, 3)


async def test_a_task_that_runs_once_tells_its_error_and_is_not_repeated(caplog: pytest.LogCaptureFixture) -> None:
    tasks = Background(log)
    ended = asyncio.Event()

    async def work() -> None:
        ended.set()
        raise KeyError("id")

    tasks.run("a question", work())
    async with asyncio.timeout(HANG_S):
        await ended.wait()
        while tasks:
            await asyncio.sleep(0)
    assert failures(caplog) == [{"task": "a question", "error": "'id'"}]


async def test_a_task_that_returns_is_done(caplog: pytest.LogCaptureFixture) -> None:
    tasks = Background(log)
    starts: list[None] = []

    async def work() -> None:
        starts.append(None)

    tasks.keep_up("first regions", work)
    async with asyncio.timeout(HANG_S):
        while tasks:
            await asyncio.sleep(0)
    assert (len(starts), failures(caplog)) == (1, [])
