"""Real clients and proxies of timestamps in virtual time, with streams in memory and a PD that only counts."""

import asyncio
import selectors
from random import Random
from types import SimpleNamespace

from flaredb.client.runtime.driver import PD_TIMES
from flaredb.model.pd_errors import PdUnavailable
from flaredb.rpc import timestamp_proxy
from flaredb.rpc.connection import Stream
from flaredb.rpc.pd import PdClient
from flaredb.rpc.timestamps import Timestamps
from flaredb.server.kv.timestamp_proxy import TimestampProxy, _Client
from flaredb.server.observe.counters import Counters
from flaredb.wire.pb import pdpb_pb2 as pdpb


class VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        self._now_s = 0.0
        selector = selectors.SelectSelector()
        selector.select = self._skip
        super().__init__(selector)

    def time(self):
        return self._now_s

    def _skip(self, timeout):
        self._now_s += timeout
        assert self._now_s < 1_000, "it never ends"
        return []


class Rig:
    """PD serves one request at a time, and names the store in ``named``. A test changes the attributes."""

    def __init__(self, loop, monkeypatch):
        self.loop, self.named = loop, "a"
        self.pd_cost_s, self.pd_delay_s = 0.001, lambda: 0
        self.proxy_delay_s = {"a": lambda: 0.001, "b": lambda: 0.001}
        self.pd_busy_until_s = self.issued = self.direct_requests = self.searches = 0
        self.cut_off = set()
        """The names of those who find no leader of PD."""
        self.in_touch = set()
        """The names of those among them to whom the other members respond."""
        self.connections, self.received, self._to_pd, self._made = [], set(), [], []
        self.proxies = {name: TimestampProxy(self._pd_client(name), Counters()) for name in "ab"}
        monkeypatch.setattr(timestamp_proxy, "open_channel", self._open_proxy)
        monkeypatch.setattr(timestamp_proxy, "USE_S_MAX", timestamp_proxy.USE_S_MIN)
        rng = Random(1)
        monkeypatch.setattr(timestamp_proxy, "SystemRandom", lambda: rng)

    async def clients(self, count):
        """Clients that have connected to their proxy."""
        made = [Timestamps(self._pd_client("client"), takes_proxy=True) for _ in range(count)]
        self._made += made
        for client in made:
            await self.take(client)
        await asyncio.sleep(0.1)
        self.direct_requests = self.searches = 0
        return made

    async def take(self, client, timeout_s=20):
        """Get a timestamp, which must be new and unique. Returns how long that took."""
        issued, began_s, outcome = self.issued, self.loop.time(), self.loop.create_future()
        client.ask(outcome.set_result, timeout_s * 1000)
        ts = await outcome
        assert ts > issued
        assert ts not in self.received
        self.received.add(ts)
        return self.loop.time() - began_s

    async def work(self, clients, calls, pause_s=0.1, timeout_s=20):
        """Returns the durations of all calls."""
        took = []

        async def call(client):
            for _ in range(calls):
                took.append(await self.take(client, timeout_s))
                await asyncio.sleep(pause_s)

        await asyncio.gather(*map(call, clients))
        return took

    def cut(self, *names):
        self.cut_off.update(names)
        for name, stream in self._to_pd:
            if name in names:
                stream.end(None)

    def close(self):
        for timestamps in (*self._made, *(proxy.timestamps for proxy in self.proxies.values())):
            timestamps.close()

    def _pd_client(self, name):
        async def leader():
            self.searches += name == "client"
            if name in self.cut_off:
                for follower in ("pd2", "pd3") if name in self.in_touch else ():
                    pd.note_response(follower, self.loop.time())
                raise PdUnavailable("no leader")
            return "pd"

        def begin(_path, on_message, on_end, metadata):
            stream = Stream(b"", on_message, on_end)
            stream.send = lambda data: self._serve(stream, data, timestamp_proxy.TAKES_PROXY in metadata)
            self._to_pd.append((name, stream))
            return stream

        pd = PdClient([], PD_TIMES, cluster_id=1)
        pd.leader, pd.channel = leader, lambda _address: SimpleNamespace(begin=begin)
        pd.tracker.members = ("pd", "pd2", "pd3")
        return pd

    def _serve(self, stream, data, is_client):
        count = pdpb.TsoRequest.FromString(data).count
        self.issued += count
        self.direct_requests += is_client
        response = pdpb.TsoResponse(count=count, proxy=self.named if is_client else "")
        response.timestamp.logical = self.issued
        self.pd_busy_until_s = max(self.pd_busy_until_s, self.loop.time()) + self.pd_cost_s
        due_s = self.pd_busy_until_s + self.pd_delay_s()
        self.loop.call_at(due_s, lambda: stream.on_message(response.SerializeToString()))

    def _open_proxy(self, name, _tls):
        stream, served = Stream(b"", None, None), SimpleNamespace(is_over=False, unsent_bytes=0)
        served.send = lambda data: self.loop.call_later(self.proxy_delay_s[name](), lambda: stream.on_message(data))
        served.fail = lambda _status, _text: stream.end(None)
        handler = _Client(self.proxies[name], served)
        self.connections.append(name)

        def begin(_path, on_message, on_end, metadata):
            served.head = SimpleNamespace(metadata=metadata)
            stream.on_message, stream.on_end, stream.send = on_message, on_end, handler.on_message
            return stream

        def abort():
            served.is_over = True
            handler.on_cancel()

        return SimpleNamespace(begin=begin, abort=abort)
