"""An ordinary asyncio program on ``flaredb.aio`` that checks its own results, and the processes that run it."""
