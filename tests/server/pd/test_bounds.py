"""Which form of region bounds a client of PD gets."""

from types import SimpleNamespace

import pytest

from flaredb.model.keys import encode_memcomparable
from flaredb.server.grpc.coroutines import CallFailed
from flaredb.server.pd import bounds as module
from flaredb.server.pd.bounds import FORWARDED, ClientBounds, Form
from flaredb.server.pd.keyspace_urls import KEYSPACE
from flaredb.server.pd.keyspaces_query import Findings
from flaredb.wire.encoded_bounds import BOUNDS_KEY, ENCODED, PLAIN, ROUNDED_IDS
from tests.pd.helpers import region

START, KEY = encode_memcomparable(b"a"), encode_memcomparable(b"key")
REGION = region(2, START, b"m")


class Stores:
    def __init__(self, data):
        self.found = Findings("raw" in data, "txn" in data, {})

    async def ask(self):
        return self.found


class Client:
    """One connection."""

    def __init__(self, bounds, *metadata, user_agent="tonic/0.10"):
        self.bounds = bounds
        self.call = SimpleNamespace(connection=self, head=SimpleNamespace(metadata=metadata), user_agent=user_agent)

    async def look_up(self, key=KEY):
        return await self.bounds.form(self.call, [REGION], [key])

    async def after(self, history):
        for step in history.split():
            if step == "timestamp":
                self.bounds.note_timestamp(self.call)
            else:
                assert await self.look_up(b"key") is Form.PLAIN
        return self


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=100.0, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(module, "time", clock)
    return clock


@pytest.mark.parametrize(
    ("data", "history", "form"),
    [
        ("", "", Form.ROUNDED),
        ("", "raw", Form.PLAIN),
        ("txn", "", Form.ROUNDED),
        ("txn", "raw", Form.ROUNDED),
        ("txn", "timestamp raw", Form.ROUNDED),
        ("raw", "", Form.PLAIN),
        ("raw", "timestamp raw", Form.PLAIN),
        ("raw", "raw timestamp", Form.ROUNDED),
        ("raw txn", "", Form.ROUNDED),
        ("raw txn", "raw", Form.PLAIN),
        ("raw txn", "timestamp raw", Form.ROUNDED),
    ],
)
async def test_the_data_decides_before_the_connection(data, history, form):
    client = await Client(ClientBounds(Stores(data))).after(history)
    assert [await client.look_up(), await client.look_up()] == [form, form]


async def test_only_the_client_that_a_store_has_refused_gets_plain_bounds(clock):
    stores = Stores("raw txn")
    proxy = await Client(ClientBounds(stores)).after("timestamp")
    assert await proxy.look_up() is Form.ROUNDED
    stores.found.refused_s[REGION.id] = 100.1
    clock.now_s = 100.2
    assert await Client(proxy.bounds).look_up() is Form.ROUNDED
    assert [await proxy.look_up() for _ in range(3)] == [Form.PLAIN, Form.ROUNDED, Form.ROUNDED]
    assert await proxy.look_up(START) is Form.ROUNDED
    stores.found.refused_s[REGION.id] = 100.3
    clock.now_s = 100.4
    assert await proxy.look_up() is Form.ROUNDED, "the refused client had asked for another key"


@pytest.mark.parametrize(("user_agent", "form"), [("grpc-go/1.54", Form.PLAIN), ("tonic/0.10", Form.ROUNDED)])
async def test_a_go_client_that_keeps_asking_without_a_timestamp_is_raw(clock, user_agent, form):
    client = Client(ClientBounds(Stores("raw txn")), user_agent=user_agent)
    assert await client.look_up() is Form.ROUNDED
    clock.now_s += 4
    assert await client.look_up() is form


@pytest.mark.parametrize("data", ["", "raw", "txn", "raw txn"])
async def test_a_url_of_one_kind_and_a_rounded_id_leave_no_doubt(data):
    bounds = ClientBounds(Stores(data))
    raw, txn = await Client(bounds, (KEYSPACE, "raw")).after("timestamp"), Client(bounds, (KEYSPACE, "txn"))
    assert await raw.look_up() is Form.PLAIN
    with pytest.raises(CallFailed, match="raw-client-urls"):
        await txn.look_up(b"key")
    assert await txn.look_up() is await txn.look_up(b"") is Form.ROUNDED
    assert await Client(bounds, (KEYSPACE, "txn"), (BOUNDS_KEY, PLAIN)).look_up(b"key") is Form.PLAIN
    assert await bounds.form(Client(bounds).call, [REGION], ids=[ROUNDED_IDS + 2]) is Form.ROUNDED


async def test_the_leader_tells_apart_the_clients_of_a_follower():
    follower, leader = ClientBounds(Stores("")), ClientBounds(Stores("raw txn"))
    raw, unknown, txn = Client(follower), Client(follower), await Client(follower).after("timestamp")

    async def forwarded(client, key):
        metadata = follower.metadata(client.call, [key])
        return dict(metadata)[BOUNDS_KEY], await Client(leader, (FORWARDED, "1"), *metadata).look_up(key)

    assert await forwarded(raw, b"key") == await forwarded(raw, KEY) == (PLAIN, Form.PLAIN)
    assert await forwarded(unknown, KEY) == (PLAIN, Form.ROUNDED)
    assert await forwarded(txn, KEY) == (ENCODED, Form.ROUNDED)
