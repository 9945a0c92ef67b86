"""A process that works for the console, so that large values and long scans never occupy PD's event loop.

Each line of standard input is a request and each line of standard output a response: a number that pairs them, for a
response the status, and the body in base64. The process ends with its input, and so with PD.
"""

import asyncio
import os
import sys
from base64 import b64decode, b64encode
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress

from flaredb.security.tls import TlsFiles

IDLE_S = 60.0
ANSWER_S_MAX = 60.0
"""Far above the Reader's own limit: this one is for a process that hangs."""

_LINE_BYTES_MAX = 8 * 1024 * 1024
_NICENESS = 5


class Worker:
    """Starts the process at the first request, and ends it when it is idle."""

    def __init__(self, address: str, files: TlsFiles, module: str = __name__) -> None:
        """``address`` is that of PD. ``module`` is the program; this one runs a Reader."""
        self._module = module
        self._address = address
        self._files = files
        self._process: asyncio.subprocess.Process | None = None
        self._starting = asyncio.Lock()
        self._listening: asyncio.Task[None] | None = None
        self._waiting: dict[int, asyncio.Future[tuple[int, bytes]]] = {}
        self._number = 0

    async def answer(self, body: bytes) -> tuple[int, bytes]:
        """As Reader's."""
        try:
            process = await self._started()
        except OSError as error:
            return 503, f"PD cannot start the process that reads data: {error}".encode()
        number = self._number = self._number + 1
        response: asyncio.Future[tuple[int, bytes]] = asyncio.get_running_loop().create_future()
        self._waiting[number] = response
        assert process.stdin is not None
        try:
            if not process.stdin.is_closing():
                process.stdin.write(b"%d %s\n" % (number, b64encode(body)))
            return await asyncio.wait_for(response, ANSWER_S_MAX)
        except TimeoutError:
            await self.stop()
            return 503, b"the process that reads data does not answer: try again"
        finally:
            self._waiting.pop(number, None)

    async def stop(self) -> None:
        """End the process, if it runs."""
        if self._process is not None:
            with suppress(ProcessLookupError):
                self._process.kill()
        if self._listening is not None:
            await asyncio.wait([self._listening])

    async def _started(self) -> asyncio.subprocess.Process:
        async with self._starting:
            if self._process is None:
                files, pipe = self._files, asyncio.subprocess.PIPE
                self._process = await asyncio.create_subprocess_exec(
                    *(sys.executable, "-P", "-m", self._module, self._address),
                    env={**os.environ, "FLAREDB_CA": files.ca, "FLAREDB_CERT": files.cert, "FLAREDB_KEY": files.key},
                    stdin=pipe,
                    stdout=pipe,
                    limit=_LINE_BYTES_MAX,
                    start_new_session=True,  # Ctrl-C is for PD
                )
                self._listening = asyncio.create_task(self._listen(self._process))
            return self._process

    async def _listen(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            while True:
                try:
                    number, status, body = (await asyncio.wait_for(process.stdout.readuntil(), IDLE_S)).split(b" ")
                except TimeoutError:
                    if self._waiting:
                        continue
                    return
                except asyncio.IncompleteReadError, asyncio.LimitOverrunError, ValueError:
                    return
                if (response := self._waiting.get(int(number))) and not response.done():
                    response.set_result((int(status), b64decode(body)))
        finally:
            self._process = None
            for response in self._waiting.values():
                if not response.done():
                    response.set_result((503, b"the process that reads data has ended: try again, or see PD's log"))
            process.stdin.close()
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()


async def serve_requests(answer: Callable[[bytes], Awaitable[tuple[int, bytes]]]) -> None:
    """In the process: respond to PD's requests until its input ends."""

    async def respond(number: bytes, body: bytes) -> None:
        status, result = await answer(b64decode(body))
        sys.stdout.buffer.write(b"%s %d %s\n" % (number, status, b64encode(result)))
        sys.stdout.buffer.flush()

    requests = asyncio.StreamReader(_LINE_BYTES_MAX)
    # Event loops give a child a socket or a pipe, and this takes both.
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin)
    async with asyncio.TaskGroup() as tasks:
        async for line in requests:
            tasks.create_task(respond(*line.split(b" ")))


def run_worker(main: Coroutine[None, None, None]) -> None:
    """Run the process's work at a low priority."""
    os.nice(_NICENESS)
    with suppress(BrokenPipeError):
        asyncio.run(main)


async def _read_data(address: str) -> None:
    from flaredb.client.raw.aio_client import Client  # here, because PD itself needs neither
    from flaredb.rpc.heads import name_program
    from flaredb.server.observe.slow_calls import CONSOLE_AGENT
    from flaredb.server.pd.console.browse.reader import Reader

    name_program(CONSOLE_AGENT)
    async with Client(address) as client:
        await serve_requests(Reader(client).answer)


if __name__ == "__main__":
    run_worker(_read_data(sys.argv[1]))
