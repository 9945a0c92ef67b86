"""The event loop of a synchronous client."""

import asyncio

from flaredb.client.runtime.poll_loop import PollLoop


async def test_it_runs_its_tasks_inside_a_task_of_another_loop():
    """As when a finalizer makes a call there, and has to serve it."""
    outer, loop = asyncio.current_task(), PollLoop(lambda: None)
    try:
        task = loop.create_task(asyncio.sleep(0, "done"))
        for _ in range(2):
            loop.run_once([])
        assert (task.result(), asyncio.current_task()) == ("done", outer)
    finally:
        loop.close()
