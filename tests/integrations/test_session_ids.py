"""No error of a session's call has the session's id, with which the reader of a log could sign in."""

import asyncio
import traceback

import pytest

import flaredb
from flaredb.errors import ClientError, ConflictError
from flaredb.integrations.asgi import ID_LENGTH, SessionMiddleware
from flaredb.integrations.session_ids import without_ids
from flaredb.testing import Cluster

ID = "k3v9x0a7q1m5z8c2b6n4w0e7r1t5y9u3"


def told(error):
    return "".join(traceback.format_exception(error)) + repr(error) + repr(vars(error))


def test_causes_and_the_keys_of_other_sessions_are_hidden_too():
    other = "aB3-x_9Qz\\xff" * 4
    kept = "flaredb-production-store-12.example:20160 and raftstore.max-waiting-writes-size at 468217365429813249"
    error = ConflictError(f"key session/{ID} waits for session/{other}", key=ID.encode(), history=ID)
    error.__cause__ = ClientError(f"session/id/{ID[:22]}: {kept}")
    with pytest.raises(ConflictError) as caught, without_ids():
        raise error
    assert str(caught.value) == "key session/? waits for session/?"
    assert ID[:8] not in told(caught.value)
    assert kept in told(caught.value)


@pytest.mark.process
def test_the_errors_of_an_outage():
    pytest.importorskip("django")
    from flaredb.integrations.django import FlareDBCache

    async def app(scope, _receive, send):
        scope["session"]["visits"] = scope["session"].get("visits", 0) + 1
        if cookies:
            cluster.pause(1)
        await send({"type": "http.response.start", "status": 200, "headers": []})

    async def send(message):
        cookies.append(dict(message["headers"])[b"set-cookie"].partition(b";")[0])

    def request(db):
        scope = {"type": "http", "headers": [(b"cookie", cookie) for cookie in cookies]}
        asyncio.run(SessionMiddleware(app, db)(scope, None, send))

    cookies = []
    with Cluster(1) as cluster, flaredb.open(cluster.url) as db, flaredb.open(cluster.url, timeout=0.3) as hasty:
        request(db)
        token = cookies[0].partition(b"=")[2].decode()
        cache, key = FlareDBCache(hasty, {}), f"django.contrib.sessions.cache{ID}"
        calls = [lambda: request(hasty)] * 2
        calls += [lambda call=call: call(key) for call in (cache.get, cache.has_key, cache.delete, cache.touch)]
        calls += [lambda call=call: call(key, {}) for call in (cache.add, cache.set, cache.get_or_set)]
        for call in calls:
            with pytest.raises(ClientError) as caught:
                call()
            assert not [part for part in (ID, token[:ID_LENGTH], token[ID_LENGTH:]) if part in told(caught.value)]
        cluster.resume(1)
