"""A headless Chromium, driven by the DevTools protocol. Tests that need it are skipped where there is none."""

import asyncio
import base64
import json
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import aiohttp

from tests.patience import HANG_S

CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome") or ""
"""A path in the environment's CHROMIUM, or what is installed."""

_FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--remote-debugging-port=0",
)

_AIM = """(window.aim = new AbortController()), addEventListener("click", (event) => {
    aim.hasHit = Boolean(event.target.closest(%s));
    aim.hasHit ? aim.abort() : (event.preventDefault(), event.stopPropagation());
}, {capture: true, signal: aim.signal})"""


class PageLeftError(Exception):
    """The browser went to another page before it had responded."""


class Browser:
    """One page. ``errors`` has what the page's scripts and its security policy complained about."""

    def __init__(self, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket
        self._answers: dict[int, asyncio.Future[dict[str, Any]]] = {}
        self._reader = asyncio.create_task(self._read())
        self.errors: list[str] = []

    async def call(self, method: str, **params: Any) -> dict[str, Any]:
        """A call of the DevTools protocol."""
        number = len(self._answers) + 1
        answer = self._answers[number] = asyncio.get_running_loop().create_future()
        await self._socket.send_json({"id": number, "method": method, "params": params})
        async with asyncio.timeout(HANG_S):
            result = await answer
        if "navigated" in result.get("error", {}).get("message", ""):
            raise PageLeftError(method, result)
        assert "error" not in result, (method, result)
        found: dict[str, Any] = result["result"]
        return found

    async def open(self, url: str) -> None:
        for domain in ("Page", "Runtime", "Log"):
            await self.call(f"{domain}.enable")
        await self.call("Page.navigate", url=url)
        await self.until("location.href != 'about:blank' && document.readyState == 'complete'")

    async def run(self, script: str) -> Any:
        """The value of a JavaScript expression; promises are awaited."""
        result = await self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in result, result["exceptionDetails"]
        return result["result"].get("value")

    async def until(self, condition: str) -> None:
        """Wait until a JavaScript expression is true."""
        end_s = asyncio.get_running_loop().time() + HANG_S
        while not await self._holds(condition):
            if asyncio.get_running_loop().time() > end_s:
                raise AssertionError(f"{condition} never came true on: {await self.run('document.body.innerText')}")
            await asyncio.sleep(0.05)

    async def _holds(self, condition: str) -> bool:
        try:
            return await self.run(f"Boolean({condition})")
        except PageLeftError:
            return False

    async def press(self, key: str, shift: bool = False) -> None:
        text = {"Enter": "\r"}.get(key, key if len(key) == 1 else "")
        for kind in ("keyDown", "keyUp"):
            down = {"text": text} if text and kind == "keyDown" else {}
            code = {"Enter": 13, "Escape": 27, "Tab": 9}.get(key, 0)
            modifiers = 8 if shift else 0
            await self.call(
                "Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, modifiers=modifiers, **down
            )

    async def middle_of(self, selector: str) -> tuple[float, float]:
        """Scroll to an element, and return where it is."""
        item = f"document.querySelector({json.dumps(selector)})"
        await self.run(f"{item}.scrollIntoView({{block: 'center'}})")
        middle = "(box => [box.x + box.width / 2, box.y + box.height / 2])"
        x, y = await self.run(f"{middle}({item}.getBoundingClientRect())")
        return x, y

    async def mouse(self, kind: str, x: float, y: float) -> None:
        await self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    async def click(self, selector: str) -> None:
        """Aim again if the page has moved meanwhile, as a live one may. A click beside the element has no effect."""
        async with asyncio.timeout(HANG_S):
            while True:
                await self.run(_AIM % json.dumps(selector))
                x, y = await self.middle_of(selector)
                await self.mouse("mousePressed", x, y)
                await self.mouse("mouseReleased", x, y)
                if not await self._holds("window.aim && (aim.abort(), !aim.hasHit)"):
                    return

    async def look_like(self, width: int, height: int, *, dark: bool = False, phone: bool = False) -> None:
        """Take the size of a screen, and light or dark."""
        scale = 2 if phone else 1
        await self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=phone
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[scheme])

    async def picture(self) -> bytes:
        """What is seen of the whole page, as a PNG."""
        return base64.b64decode((await self.call("Page.captureScreenshot", captureBeyondViewport=True))["data"])

    async def _read(self) -> None:
        async for message in self._socket:
            said = json.loads(message.data)
            if "id" in said:
                self._answers[said["id"]].set_result(said)
            elif said["method"] == "Runtime.exceptionThrown":
                self.errors.append(str(said["params"]["exceptionDetails"]))
            elif said["method"] == "Log.entryAdded" and said["params"]["entry"]["level"] == "error":
                self.errors.append(said["params"]["entry"]["text"] + " " + said["params"]["entry"].get("url", ""))


@asynccontextmanager
async def running_browser(directory: Path) -> AsyncIterator[Browser]:
    """A browser with a profile of its own in ``directory``, which ends with the context."""
    # Chromium refuses its sandbox to root, and containers run tests as root.
    flags = [*_FLAGS, "--no-sandbox"] if os.geteuid() == 0 else _FLAGS
    scratch = TemporaryDirectory(prefix="flaredb-browser-")  # it leaves a socket there; a test's own path is too long
    process = await asyncio.create_subprocess_exec(
        *(CHROMIUM, *flags, f"--user-data-dir={directory}", "about:blank"),
        env=os.environ | {"TMPDIR": scratch.name},
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        port_file = directory / "DevToolsActivePort"
        async with asyncio.timeout(HANG_S):
            while not port_file.exists() or "\n" not in port_file.read_text():
                assert process.returncode is None, f"{CHROMIUM} ended with status {process.returncode}"
                await asyncio.sleep(0.05)
        port = port_file.read_text().split()[0]
        async with aiohttp.ClientSession(trust_env=False) as session:
            async with session.get(f"http://127.0.0.1:{port}/json") as answer:
                page = next(item for item in await answer.json() if item["type"] == "page")
            async with session.ws_connect(page["webSocketDebuggerUrl"], max_msg_size=0) as socket:
                yield Browser(socket)
    finally:
        if process.returncode is None:
            process.terminate()
        await process.wait()
        scratch.cleanup()
