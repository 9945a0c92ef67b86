"""The doctor and its client of PD on a link with long round trips."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

from flaredb.cli.doctor import pd_clock
from flaredb.security.tls import NO_TLS
from flaredb.status import pd_http
from flaredb.wire.pb import pdpb_pb2 as pdpb


def test_the_time_limit_of_the_clock_check_applies_to_each_timestamp(monkeypatch):
    async def read():
        loop = asyncio.get_running_loop()
        later_s = loop.time() + pd_clock.TIMEOUT_S / 3
        loop.time = lambda: later_s
        await asyncio.sleep(0)
        return pdpb.TsoResponse()

    monkeypatch.setattr(pd_clock, "PdClient", lambda *_, **__: AsyncMock(cluster_id=1, channel=str, forwarding=str))
    monkeypatch.setattr(pd_clock, "PD_METHODS", {"Tso": SimpleNamespace(on=lambda _: lambda **_: AsyncMock(read=read))})
    assert len(pd_clock.clock_samples(["pd:1"], NO_TLS)) == pd_clock.ROUNDS


def test_a_series_of_reads_looks_for_a_responsive_member_once(monkeypatch):
    clock, search = MagicMock(), MagicMock(side_effect=lambda places, *_: places)
    clock.monotonic.return_value = 0
    monkeypatch.setattr(pd_http, "time", clock)
    monkeypatch.setattr(pd_http, "responsive_first", search)
    monkeypatch.setattr(pd_http, "http_connection", MagicMock())
    monkeypatch.setattr(pd_http, "unless_frozen", MagicMock())
    monkeypatch.setattr(pd_http, "_exchange", lambda *_: (None, ""))
    pd = pd_http.Pd("a:1,b:1")
    for _ in range(5):
        pd.get("/stores")
    assert search.call_count == 1
    pd.post("/operators")
    clock.monotonic.return_value = 1
    pd.get("/stores")
    assert search.call_count == 3
