"""Runs ``flaredb console``, and asks a console for data as its page does."""

import asyncio
import json
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from tests.patience import HANG_S


class Console:
    """A console at ``origin``. ``options`` are those of aiohttp's requests."""

    def __init__(self, origin: str, **options: Any) -> None:
        self.origin = origin
        self.options = options
        self.headers: dict[str, str] = {}

    async def send(self, method: str, path: str, headers: dict[str, str] | None = None, **body: Any) -> tuple[int, str]:
        named = self.headers | (headers or {})
        async with (
            aiohttp.ClientSession() as session,
            session.request(method, self.origin + path, headers=named, **body, **self.options) as response,
        ):
            return response.status, await response.text()

    async def ask(self, show: str, headers: dict[str, str] | None = None, **fields: Any) -> tuple[int, str]:
        return await self.send("POST", "/console/browse", headers, json={"show": show, **fields})

    async def read(self, show: str, **fields: Any) -> Any:
        status, text = await self.ask(show, **fields)
        assert status == 200, text
        return json.loads(text)

    async def labels(self, show: str = "keys", **fields: Any) -> list[str]:
        return [row["label"] for row in (await self.read(show, **fields))["rows"]]


class Command(Console):
    """A running ``flaredb console``."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        super().__init__("")
        self.process = process
        self.link = ""

    async def next_link(self) -> None:
        async with asyncio.timeout(HANG_S):
            while "#login=" not in (line := (await self.process.stdout.readuntil()).decode()):
                pass
        self.link = line.strip()
        self.origin = self.link.partition("/console/")[0]

    async def log_in(self) -> None:
        status, token = await self.send("POST", "/console/login", data=self.link.partition("=")[2].encode())
        assert status == 200, token
        self.headers = {"Authorization": f"Bearer {token}"}
        await self.next_link()


@asynccontextmanager
async def running_console(*arguments: object) -> AsyncIterator[Command]:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "flaredb", "console", *map(str, arguments), stdout=asyncio.subprocess.PIPE
    )
    try:
        command = Command(process)
        await command.next_link()
        yield command
    finally:
        process.terminate()
        await process.communicate()
    assert process.returncode == 0
