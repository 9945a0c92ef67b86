"""The cache backend behind Django's own interface: cache calls, sessions and template fragments."""

import asyncio
import http
import math
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import flaredb
from flaredb.errors import ConfigError, UndeterminedError
from flaredb.testing import AsyncMemoryDatabase, Cluster, MemoryClient, MemoryDatabase
from tests.patience import HANG_S
from tests.recipes.test_lost_answers import Lossy

django = pytest.importorskip("django")

from django.conf import settings  # noqa: E402

BACKEND = "flaredb.integrations.django.FlareDBCache"


only_raw = pytest.mark.parametrize("db", [MemoryClient], indirect=True)
only_database = pytest.mark.parametrize("db", [MemoryDatabase], indirect=True)


@pytest.fixture(params=[MemoryClient, MemoryDatabase])
def db(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[MemoryClient]:
    if not settings.configured:
        settings.configure(
            CACHES={"default": {"BACKEND": BACKEND, "LOCATION": "a:1", "OPTIONS": {"database": False}}},
            SESSION_ENGINE="django.contrib.sessions.backends.cache",
        )
        django.setup()
    from flaredb.integrations import django as backend

    with request.param() as db:
        monkeypatch.setattr(backend, "_client", lambda _address: db)
        yield db


@pytest.fixture
def cache(db: MemoryClient) -> Any:
    from django.core.cache import caches

    return caches["default"]


@pytest.mark.thorough
def test_values(cache: Any, db: MemoryClient) -> None:
    cache.set("order", {"item": "tea", "count": 2})
    assert cache.get("order") == {"item": "tea", "count": 2}
    assert cache.get("none", "default") == "default"
    assert cache.get("order", version=2) is None
    assert list(db.keys()) == [b"django-cache/:1:order"]
    assert cache.delete("order")
    assert not cache.delete("order")


def test_add_and_touch(cache: Any, db: MemoryClient) -> None:
    assert cache.add("k", 1, timeout=90)
    assert not cache.add("k", 2)
    assert cache.get("k") == 1
    assert 80 < (db.ttl(b"django-cache/:1:k") or 0) <= 90
    assert cache.touch("k", None)
    assert db.ttl(b"django-cache/:1:k") == math.inf
    assert cache.touch("k", 0)
    assert "k" not in cache
    assert not cache.touch("k")


def test_a_timeout_of_zero_keeps_nothing(cache: Any) -> None:
    cache.set("k", 1)
    cache.set("k", 2, timeout=0)
    assert "k" not in cache
    assert cache.add("k", 1, timeout=0)
    assert "k" not in cache


def test_many(cache: Any) -> None:
    assert cache.set_many({"a": 1, "b": [2]}) == []
    assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": [2]}
    cache.delete_many(["a", "c"])
    assert cache.get_many(["a", "b"]) == {"b": [2]}


def test_counting(cache: Any) -> None:
    cache.set("visits", 41)
    assert cache.incr("visits") == 42
    assert cache.decr("visits", 2) == 40
    with pytest.raises(ValueError, match="none"):
        cache.incr("none")


def test_clear_removes_the_cache_and_nothing_else(cache: Any, db: MemoryClient) -> None:
    cache.set("k", 1)
    db.put(b"other", b"data")
    cache.clear()
    assert list(db.keys()) == [b"other"]


def test_what_json_cannot_hold(cache: Any, db: MemoryClient) -> None:
    with pytest.raises(TypeError, match="name a serializer"):
        cache.set("k", {1, 2})
    from flaredb.integrations.django import FlareDBCache

    pickling = FlareDBCache("a:1", {"OPTIONS": {"serializer": "django.core.cache.backends.redis.RedisSerializer"}})
    pickling.set("k", {1, 2})
    pickling.set("n", 5)
    assert pickling.get("k") == {1, 2}
    assert pickling.incr("n") == 6


def test_sessions(cache: Any) -> None:
    from django.contrib.sessions.backends.cache import SessionStore

    session = SessionStore()
    session["customer"] = "ada"
    session.save()
    assert SessionStore(session.session_key)["customer"] == "ada"
    session.delete()
    assert "customer" not in SessionStore(session.session_key)


def test_values_keep_their_types(cache):
    from django.utils.safestring import SafeString

    cache.set("k", {7: (SafeString("<b>"), "<b>")})
    assert cache.get("k") == {7: ("<b>", "<b>")}
    assert [type(text) for text in cache.get("k")[7]] == [SafeString, str]


def test_a_value_whose_class_is_gone_is_computed_once(cache, monkeypatch):
    cache.set_many({"k": http.HTTPStatus.OK, "async": http.HTTPStatus.OK}, None)
    monkeypatch.delattr(http, "HTTPStatus")
    assert "k" not in cache
    assert not cache.add("k", 0), "it may be another process's lock"
    assert [cache.get_or_set("k", value) for value in (1, 2)] == [1, 1]
    assert [asyncio.run(cache.aget_or_set("async", value)) for value in (1, 2)] == [1, 1]


@pytest.mark.parametrize("timeout", [60, None])
def test_incr_of_an_integer_enum(cache, db, timeout):
    cache.set("n", http.HTTPStatus.OK, timeout)
    assert cache.incr("n") == cache.get("n") == 201
    assert db.ttl(b"django-cache/:1:n") == pytest.approx(timeout or math.inf, abs=30)


@only_raw
def test_incr_does_not_revive_a_counter_that_expires_meanwhile(cache, db, monkeypatch):
    cache.set("n", 5, 60)
    monkeypatch.setattr(type(db), "get", type(db).get_and_delete)
    with pytest.raises(ValueError, match="not found"):
        cache.incr("n")
    assert list(db.keys()) == []


@pytest.mark.parametrize("timeout", [60, None])
@pytest.mark.parametrize("by_swaps", [False, True], ids=["FlareDB", "TiKV"])
async def test_aincr_is_atomic_and_keeps_the_timeout(cache, db, timeout, by_swaps):
    getattr(db, "_client", db)._core.lacks_modify = by_swaps
    await cache.aset_many({"n": 0}, timeout)
    await asyncio.gather(*(cache.aincr("n", 2) for _ in range(20)), cache.adecr("n"))
    assert await cache.aget_many(["n", "m"]) == {"n": 39}
    assert db.ttl(b"django-cache/:1:n") == pytest.approx(timeout or math.inf, abs=30)
    await cache.adelete_many(["n"])
    assert not await cache.ahas_key("n")


def test_settings_as_the_redis_backend_takes_them(db):
    from django.core.cache.backends.redis import RedisSerializer

    from flaredb.integrations.django import FlareDBCache

    cache = FlareDBCache(["a:1", "b:1"], {"OPTIONS": {"serializer": RedisSerializer(protocol=4)}})
    assert cache.get_or_set("k", {1}) == {1}
    assert cache._address == FlareDBCache("a:1;b:1", {})._address == "a:1,b:1"


@pytest.mark.process
@pytest.mark.thorough
def test_a_command_that_used_the_cache_ends_quietly():
    with Cluster(stores=1) as cluster:
        chosen = {
            "CACHES": {"default": {"BACKEND": BACKEND, "LOCATION": cluster.url}},
            "INSTALLED_APPS": ["django.contrib.auth", "django.contrib.contenttypes"],
        }
        program = (
            f"import django.conf; django.conf.settings.configure(**{chosen}); django.setup();"
            "from django.core.cache import cache; cache.set('k', 1)"
        )
        ran = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert ran.stderr == ""


@only_raw
def test_an_idempotent_client_adds_once(cache: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    with Lossy().client() as db:
        monkeypatch.setattr("flaredb.integrations.django._client", lambda _address: db)
        for call in (lambda: cache.add("n", 1), lambda: cache.incr("n", 10), lambda: cache.decr("n")):
            db.store.loses = b"django-cache/"
            with pytest.raises(UndeterminedError):
                call()
        assert cache.get("n") == 10


def backend(location, **options):
    from flaredb.integrations.django import FlareDBCache

    return FlareDBCache(location, {"OPTIONS": options})


@only_database
def test_the_cache_works_in_the_function_of_a_transaction(cache, db):
    def work(_):
        cache.set_many({"a": 1, "b": 2})
        found = [cache.add("c", 3), cache.get_or_set("d", 4), cache.incr("a"), cache.touch("a"), cache.delete("b")]
        cache.delete_many(["c"])
        cache.clear()
        return found

    assert (db.run_transaction(work), db.count()) == ([True, 4, 2, True, True], 0)


@only_database
def test_incr_in_a_database_does_not_revive_a_counter_that_is_deleted_meanwhile(cache, db, monkeypatch):
    cache.set("n", 5, 60)
    kind = type(db.transaction())
    increment = kind.increment
    monkeypatch.setattr(kind, "increment", lambda *given: (cache.delete("n"), increment(*given))[1])
    with pytest.raises(ValueError, match="not found"):
        cache.incr("n")
    assert list(db.keys()) == []


@pytest.mark.thorough
def test_clear_is_not_limited_by_the_size_of_a_transaction():
    with MemoryDatabase(options=flaredb.ClientOptions(transaction_bytes_max=100_000)) as db:
        cache = backend(db)
        for part in range(3):
            cache.set_many({f"{part}/{number}": 1 for number in range(700)})
        db[b"other"] = b"1"
        cache.clear()
        with pytest.raises(ValueError, match="prefix is empty"):
            backend(db, prefix="").clear()
        assert list(db.keys()) == [b"other"]


@only_raw
def test_an_address_means_the_database_unless_raw_data_is_asked_for(db):
    backend("a:1", database=False).set("raw", 1)
    backend("a:1").set("txn", 1)
    assert list(db.keys()) == [b"django-cache/:1:raw"]
    assert list(MemoryDatabase(db.store).keys()) == [b"django-cache/:1:txn"]


@pytest.mark.parametrize(
    ("location", "url", "opened"),
    [
        ("pd1", "", "connect pd1"),
        ("cache.internal/", "", "connect cache.internal/"),
        ("pd1/?timeout=2s", "", "connect pd1/?timeout=2s"),
        ("flaredb://pd1;pd2/?ca=/etc/ca.pem", "", "connect flaredb://pd1,pd2/?ca=/etc/ca.pem"),
        ("", "pd1", "connect None"),
        ("", "./cache", "open None"),
        ("/var/a;b", "", "open /var/a;b"),
        ("var/cache", "", "open ./var/cache"),
        (Path("pd1"), "", "open ./pd1"),
        (Path("/var/cache"), "", "open /var/cache"),
    ],
)
def test_which_locations_are_directories(location, url, opened, monkeypatch):
    monkeypatch.setenv("FLAREDB_URL", url)
    monkeypatch.setattr("flaredb.integrations.django._opened", {})
    monkeypatch.setattr(flaredb, "open", "open {}".format)
    monkeypatch.setattr(flaredb, "connect", "connect {}".format)
    assert backend(location, database=False)._db == opened


def test_locations_that_cannot_work_are_refused():
    from django.core.exceptions import ImproperlyConfigured

    for location in (AsyncMemoryDatabase(), MemoryDatabase().view("c/", "json"), 2379):
        with pytest.raises(ImproperlyConfigured, match="LOCATION is an address, a path"):
            backend(location)
    with pytest.raises(ConfigError, match="pass a URL as a str"):
        backend(Path("flaredb://pd1"))


FORKING = """
import asyncio, multiprocessing, pathlib
from concurrent.futures import ThreadPoolExecutor
from django.conf import settings
from django.core.cache import cache
import flaredb

settings.configure(CACHES={"default": {"BACKEND": "%s", "LOCATION": pathlib.Path("cache")}})
with ThreadPoolExecutor(4) as threads:
    assert sum(threads.map(lambda _: cache.add("n", 0), range(4))) == 1
count = lambda: [asyncio.run(cache.aincr("n")) if turn %% 2 else cache.incr("n") for turn in range(6)]
workers = [multiprocessing.get_context("fork").Process(target=count) for _ in range(3)]
for step in ("start", "join"):
    for worker in workers:
        getattr(worker, step)()
with flaredb.open("./cache") as db:
    print(db.get(b"django-cache/:1:n"))
"""


@pytest.mark.process
def test_threads_and_forked_workers_share_a_directory(tmp_path):
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", FORKING % BACKEND]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=HANG_S)
    assert (ran.stdout, ran.stderr) == ("b'18'\n", "")
    flaredb.open(tmp_path / "cache").close()  # waits for the end of its servers
