"""Background tasks whose errors are logged.

asyncio keeps the exception of a task until the task is awaited. So without this, an unexpected error would end a
background loop without any notice.
"""

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any

RESTART_SECONDS = 1.0
"""Delay between the failure of a task and its restart."""


class Background:
    """The background tasks of one owner, who stops them. Use it on the event loop's thread only."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self._tasks: set[asyncio.Task[None]] = set()

    def __len__(self) -> int:
        """Number of running tasks."""
        return len(self._tasks)

    def keep_up(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run ``work()`` in the background until it returns. If it fails, log the error and start it again."""
        self.run(name, self._repeat(name, work))

    def run(self, name: str, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run ``work`` in the background, once. If it fails, log the error."""
        task = asyncio.get_running_loop().create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._on_done)
        return task

    def cancel(self) -> None:
        """Cancel all tasks without waiting for their end."""
        for task in self._tasks:
            task.cancel()

    async def stop(self) -> None:
        """Cancel all tasks and wait until they have ended."""
        self.cancel()
        if self._tasks:
            await asyncio.wait(list(self._tasks))

    async def _repeat(self, name: str, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        while True:
            try:
                await work()
            except Exception as error:
                self._tell(name, error)
            else:
                return
            await asyncio.sleep(RESTART_SECONDS)

    def _on_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._tell(task.get_name(), error)

    def _tell(self, name: str, error: BaseException) -> None:
        fields = {"task": name, "error": str(error) or type(error).__name__}
        self._log.error("a background task failed", exc_info=error, extra={"fields": fields})


async def end_other_tasks(deadline_s: float) -> None:
    """Cancel the loop's other tasks. Otherwise asyncio warns about them once the loop has stopped."""
    others = asyncio.all_tasks() - {asyncio.current_task()}
    for task in others:
        task.cancel()
    if others:
        await asyncio.wait(others, timeout=deadline_s)


def before_waiting(loop: asyncio.AbstractEventLoop) -> Callable[[Callable[[], None]], object]:
    """The function by which a callback runs before ``loop`` waits again: to send in one piece what has gathered."""
    return getattr(loop, "before_waiting", loop.call_soon)
