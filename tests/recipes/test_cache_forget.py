"""What ``forget`` reaches, and what a hit costs."""

import asyncio
import runpy
import weakref
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

from flaredb.recipes import Cache, aio
from flaredb.testing import AsyncMemoryClient, AsyncMemoryDatabase
from tests.recipes.test_cache_keys import Request, capturing, decorated, fresh, helper


@pytest.fixture
def cache(rig):
    return Cache(rig.db, b"cache/", ttl=60)


@dataclass(frozen=True)
class Settings:
    port: int


def app(cache, settings):
    @cache
    def role(user):
        return [fresh(), settings is None]

    return role


def fresh_role(_user):
    return fresh()


def release(cache, parameters):
    names = {"__name__": "roles", "fresh": fresh}
    exec(f"def role({parameters}): return fresh()", names)
    return cache(names["role"])


@pytest.mark.parametrize("make", [Settings, int, str, Request, lambda n: [n] * 2_000])
def test_it_reaches_closures_over_other_values(cache, make):
    web, worker = app(cache, make(1)), app(cache, make(2))
    ada, bob = web("ada"), web("bob")
    assert worker("ada") != ada == web("ada")
    worker.forget(user="ada")
    worker("ada")
    assert (web("ada") != ada, web("bob")) == (True, bob)


@pytest.mark.parametrize("parameters", ["user", "name", "user=0", "user, site=2", "user, site=1, *, level=3"])
def test_it_reaches_releases_with_other_parameters(cache, parameters):
    both = release(cache, "user, site=1"), release(cache, parameters)
    for one, other in (both, both[::-1]):
        before, kept = one(7), one(8)
        other.forget(7)
        assert (one(7) != before, one(8)) == (True, kept)


def test_it_reaches_the_process_that_runs_the_module_as_its_script(cache, tmp_path):
    path = tmp_path / "roles.py"
    path.write_text("@cache\ndef role(user):\n    return fresh()")
    both = [runpy.run_path(str(path), {"cache": cache, "fresh": fresh}, name)["role"] for name in ("__main__", "roles")]
    for one, other in (both, both[::-1]):
        before = one(7)
        other.forget(7)
        assert one(7) != before


def test_it_reaches_behind_a_decorator_that_passes_the_first_argument(cache):
    role = cache(decorated(lambda _connection, user: fresh(), None))
    before = role(7)
    role.forget(user=7)
    assert role(7) != before


@pytest.mark.parametrize("is_computed_meanwhile", [False, True])
def test_it_reaches_a_running_computation(rig, cache, is_computed_meanwhile):
    @cache
    def role():
        if found := rig.db.get_and_delete(b"role"):
            role.forget()
            assert not is_computed_meanwhile or role() is None
        return found

    rig.db.put(b"role", b"admin")
    assert [role(), role()] == [b"admin", None]


@pytest.mark.parametrize("parameters", ["user, site", "user, site=2"])
def test_forget_reaches_a_default_that_another_release_passes_explicitly(cache, parameters):
    role = release(cache, "user, site=1")
    before = role(7)
    release(cache, parameters).forget(7, 1)
    assert role(7) != before


@pytest.mark.parametrize("kind", [AsyncMemoryClient, AsyncMemoryDatabase])
@pytest.mark.parametrize("last", range(3))
async def test_concurrent_misses_store_their_result(kind, last):
    gates, db = asyncio.Queue(), kind()

    @aio.Cache(db, b"cache/", ttl=60, timeout=60, ignore="gates")
    async def role(user, site=1):
        gates.put_nowait((gate := asyncio.Event(), asyncio.current_task()))
        await gate.wait()
        return fresh()

    async with db, asyncio.timeout(30):
        calls = [asyncio.create_task(role(7)) for _ in range(3)]
        computing = [await gates.get() for _ in calls]
        computing.append(computing.pop(last))
        for gate, call in computing:
            gate.set()
            result = await call
        assert await role(7) == result


def test_it_reaches_a_hit_between_its_two_reads(rig, cache, monkeypatch):
    role, get = cache(fresh_role), rig.db.get
    before = role("ada")
    monkeypatch.setattr(rig.db, "get", lambda key, **named: (get(key, **named), role.forget("ada"))[0])
    assert (role("ada") != before) == rig.is_raw  # the database reads all keys at one moment


def test_a_miss_creates_its_markers_together_unless_another_has_been_quicker(shop, monkeypatch):
    role, swap, read = release(Cache(shop.db, b"cache/", ttl=60), "user, level=1"), Mock(), shop.db.get_dict
    with monkeypatch.context() as patch:
        patch.setattr(shop.db, "compare_and_swap", swap)
        before = role("ada")
    assert (role("ada"), swap.call_count, shop.db.count(prefix=b"cache/")) == (before, 0, 3)
    with monkeypatch.context() as patch:
        patch.setattr(shop.db, "get_dict", lambda *_, **__: {})
        markers, second = read(role._keys.of(("ada",), {}).markers), role("ada")
    assert (read(markers), role("ada")) == (markers, second)
    role.forget("ada")
    assert role("ada") != second


def test_each_result_lasts_its_ttl_and_markers_expire(rig, cache):
    role = app(cache, 1)
    role("ada")
    rig.now_s += 650
    second = role("ada")
    rig.now_s += 59
    assert role("ada") == second
    rig.now_s += 660
    assert not rig.db.count(prefix=b"cache/")


def test_closures_that_differ_in_an_ignored_number_share_and_forget(rig):
    one, two = (app(Cache(rig.db, b"cache/", ttl=60, ignore="settings"), port) for port in (1, 2))
    before = one("ada")
    assert two("ada") == before
    one.forget("ada")
    assert two("ada") != before


def test_a_closure_that_is_made_for_each_call_can_count_its_calls(cache):
    calls = 0
    for _ in range(3):

        @cache
        def count():
            nonlocal calls
            calls += 1

        count()
    assert calls == 1


def test_a_result_is_not_kept_for_a_value_that_was_assigned_meanwhile(cache):
    @cache
    def owner():
        nonlocal tenant
        found, tenant = tenant, "b"
        return found

    tenant = "a"
    assert [owner(), owner()] == ["a", "b"]


def test_a_result_is_not_kept_for_a_value_that_another_function_assigned_meanwhile(rig):
    def elsewhere():
        nonlocal tenant
        tenant = next(tenants)

    tenant, tenants = "a", iter("ba")
    owner = Cache(rig.db, b"cache/", ttl=60, ignore="elsewhere")(lambda: elsewhere() or tenant)
    assert owner() == "b"
    tenant = "a"
    assert owner() == "a"


def test_a_result_is_not_shared_if_contents_have_changed_meanwhile(cache):
    def shop(prices):
        return cache(lambda: prices.setdefault("tea", fresh()) + fresh())

    ours = shop({})
    assert ours() == ours() != shop({})()


def test_inner_functions_of_one_name_share_nothing(cache):
    assert [cache(helper(n))() for n in (1, 2, 1)] == [1, 2, 1]


class Watched(list):
    walks = 0

    def __iter__(self):
        Watched.walks += 1
        return super().__iter__()


def test_hits_do_not_walk_captured_data(cache):
    writer, reader = (app(cache, Watched(range(100))) for _ in range(2))
    results = list(map(writer, range(5)))
    reader(0)
    before = Watched.walks
    assert list(map(writer, range(5))) == list(map(reader, range(5))) == results
    assert Watched.walks == before


def test_large_data_is_never_walked_and_not_kept_alive(cache):
    large, before = Watched(range(2_000)), Watched.walks
    assert capturing(cache, large)() == capturing(cache, large)()
    assert Watched.walks == before
    member = Request(1)
    capturing(cache, [member] * 2_000)()
    member = weakref.ref(member)
    capturing(cache, [0] * 2_000)()
    assert member() is None
