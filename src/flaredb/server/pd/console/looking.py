"""What PD collects from the whole cluster for the console and the alert, with the code of the commands.

It runs in a process of its own, because it asks every store and goes through all regions. A thread would hold the
interpreter's lock meanwhile, and so delay timestamps.
"""

import asyncio
import json
import math
import os
import sys
import time
from functools import partial
from typing import Any

from flaredb.security.tls import Tls, TlsFiles
from flaredb.server.pd.console.browse.worker import Worker, run_worker, serve_requests
from flaredb.server.pd.console.overview import Overview
from flaredb.status.contention import ask_all_stores, contended_keys, contention_json
from flaredb.status.gather import gather
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from flaredb.status.slow import slow_requests
from flaredb.status.verdict import judge
from flaredb.status.why import explain

CONTENDED_MAX = 4_096
RETRY_S = 600.0
"""If the process fails, as after FlareDB was removed from the disk, PD does the work itself for this long."""

_DONE, _REFUSED = 200, 400


class Looker:
    """PD's end. Use it on the event loop's thread only."""

    def __init__(self, address: str, tls: Tls) -> None:
        """``address`` is that of this very member."""
        self._worker = Worker(address, tls.files, __name__)
        self._own = _Looks(address, tls)
        self._failed_s = -math.inf
        self._is_stopped = False

    async def look(self, what: str, argument: Any = None) -> bytes:
        """The JSON of "overview", "health", "slow" or "why", or the JSON lines of "contention". Errors: PdRefused."""
        request, status, body = json.dumps([what, argument]).encode(), 0, b""
        if time.monotonic() >= self._failed_s + RETRY_S and not self._is_stopped:
            status, body = await self._worker.answer(request)
            self._failed_s = self._failed_s if status in (_DONE, _REFUSED) else time.monotonic()
        if self._is_stopped:
            raise PdRefused(503, "this member of PD is stopping")
        if status not in (_DONE, _REFUSED):
            status, body = await self._own.answer(request)
        if status == _REFUSED:
            raise PdRefused(*json.loads(body))
        return body

    async def stop(self, _app: object) -> None:
        """End what runs in the background."""
        self._is_stopped = True
        self._own.overview.stop()
        await self._worker.stop()


class _Looks:
    def __init__(self, address: str, tls: Tls) -> None:
        self._pd = partial(Pd, address, tls=tls)
        self.overview = Overview(self._pd)

    async def answer(self, request: bytes) -> tuple[int, bytes]:
        what, argument = json.loads(request)
        try:
            if what == "overview":
                return _DONE, json.dumps(await self.overview.read() | argument).encode()
            return _DONE, (await asyncio.to_thread(self._collect, what, argument)).encode()
        except (PdRefused, PdUnreachable) as error:
            return _REFUSED, json.dumps([getattr(error, "status", 503), str(error)]).encode()

    def _collect(self, what: str, argument: Any) -> str:
        if what == "contention":
            keys = contended_keys(ask_all_stores(self._pd(), "/contention?all"))[:CONTENDED_MAX]
            return "".join(f"{json.dumps(contention_json(each))}\n" for each in keys)
        if what == "health":
            return json.dumps(judge(gather(self._pd(), trusts_recent=True)).level)
        return json.dumps(slow_requests(self._pd(), argument) if what == "slow" else explain(self._pd(), argument))


if __name__ == "__main__":
    _files = TlsFiles(*(os.environ[f"FLAREDB_{name}"] for name in ("CA", "CERT", "KEY")))
    run_worker(serve_requests(_Looks(sys.argv[1], Tls(_files)).answer))
