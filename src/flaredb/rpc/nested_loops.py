"""Runs one event loop in a thread that may be in a task of another."""

import asyncio
from asyncio import _get_running_loop, _set_running_loop
from asyncio.tasks import _swap_current_task  # type: ignore[attr-defined]
from typing import Any

type Outer = tuple[asyncio.AbstractEventLoop | None, asyncio.Task[Any] | None]


def enter(loop: asyncio.AbstractEventLoop) -> Outer:
    """Make ``loop`` the running one. A thread has one current task, so the outer loop's is put aside."""
    outer = _get_running_loop()
    task = None if outer is None else _swap_current_task(outer, None)
    _set_running_loop(loop)
    return outer, task


def leave(outer: Outer) -> None:
    """Go back to what ``enter`` has returned."""
    loop, task = outer
    _set_running_loop(loop)
    if task is not None:
        _swap_current_task(loop, task)
