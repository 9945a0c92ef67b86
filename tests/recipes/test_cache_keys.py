"""A cached function's key is its call."""

import functools
import secrets
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID

import msgspec
import pytest

from flaredb.recipes import Cache


@dataclass
class Tenant:
    id: int


@dataclass
class Shop:
    id: int


class Request:
    def __init__(self, tenant):
        self.tenant = tenant

    def owner(self):
        return self.tenant


Zone = Enum("Zone", "north south")


@pytest.fixture
def cache(rig):
    return Cache(rig.db, b"cache/", ttl=60)


def fresh():
    return secrets.token_hex()


def capturing(cache, value):
    @cache
    def report():
        return [fresh(), value is None]

    return report


def decorated(function, *first):
    return functools.wraps(function)(lambda *args, **named: function(*first, *args, **named))


@pytest.mark.parametrize("wrap", [lambda function: function, decorated])
def test_forget_reaches_every_spelling_and_no_other_call(cache, wrap):
    @cache
    @wrap
    def role(user, site="main", *more, level=1, **rest):
        return fresh()

    def spellings():
        return {role(7), role(user=7), role(7, "main"), role(level=1, site="main", user=7)}

    def others():
        return {role(8), role(7, "side"), role(7, "main", 1), role(7, level=2), role(7, color=1)}

    before, kept = spellings(), others()
    assert len(before) == (2 if wrap is decorated else 1)
    assert len(kept - before) == 5
    role.forget(user=7)
    assert not spellings() & before
    assert others() == kept
    with pytest.raises(TypeError, match="missing 1 required positional argument: 'user'"):
        role()


def test_a_decorator_can_add_an_argument(cache):
    def pair(connection, a=1, b=2):
        return [a, b]

    cached = cache(decorated(pair, "connection"))
    assert [cached(), cached(5), cached(5, 1)] == [[1, 2], [5, 2], [5, 1]]


def test_a_default_need_not_be_a_value(cache):
    @cache
    def find(name, request=Request(1), seen=[]):  # noqa: B006
        seen.append(name)
        return fresh()

    assert find("a") == find(name="a") != find("b")


def test_records_of_different_classes_are_different_arguments(cache):
    describe = cache(lambda of: repr(of))
    for argument in (Tenant(1), Shop(1), {"id": 1}, [Shop(1)], [Tenant(1)], Zone.north, 1, True):
        assert describe(argument) == repr(argument)


VALUES = {
    "uuid": lambda n: UUID(int=n),
    "decimal": Decimal,
    "large": lambda n: n << 80,
    "date": lambda n: date(2020, 1, n),
    "path": lambda n: Path(str(n)),
    "enum": Zone,
    "none": lambda n: n - 1 or None,
    "tuple": lambda n: ("tenant", n),
    "dict": lambda n: {"tenant": {n, "x"}},
    "record": Tenant,
    "class": lambda n: (Tenant, Shop)[n - 1],
    "function": lambda n: lambda: n,
    "default": lambda n: lambda m=n: m,
}


@pytest.mark.parametrize("name", VALUES)
def test_closures_share_results_if_their_values_are_equal(cache, name, caplog):
    one, two, again = (capturing(cache, VALUES[name](n))() for n in (1, 2, 1))
    assert one == again != two
    assert not caplog.records


def test_views_and_tables_count_by_their_keys(shop):
    cache = Cache(shop.db, b"cache/", ttl=60)
    for make in (shop.db.view, lambda name: shop.db.view(name).table("t", Tenant, key="id")):
        one, two, again = (capturing(cache, make(name))() for name in ("a/", "b/", "a/"))
        assert one == again != two


@pytest.mark.parametrize("make", [Request, lambda n: SimpleNamespace(tenant=n), lambda n: [Request(n).owner]])
def test_other_objects_count_by_identity_even_if_their_address_is_reused(cache, make):
    assert len({capturing(cache, make(n))()[0] for n in range(20)}) == 20


def test_forget_reaches_the_results_of_another_process_with_its_own_objects(cache):
    request = Request(1)
    here, there = capturing(cache, request), capturing(cache, Request(1))
    assert here() == capturing(cache, request)()
    before = there()
    here.forget()
    assert there() != before


def test_an_object_is_logged_once_and_can_be_ignored(shop, caplog):
    def price(connection, **options):
        return Cache(shop.db, b"cache/", ttl=60, **options)(lambda: connection and fresh())()

    assert price(Request(1), ignore=["connection"]) == price(Request(2), ignore="connection")
    assert not caplog.records
    assert price(Request(1)) != price(Request(2))
    assert caplog.text.count("ignore=['connection']") == 1


def test_lambdas_and_bound_methods_have_their_own_results(cache):
    functions = (lambda: 1, lambda: 2, Request(3).owner, Request(4).owner)
    assert [cache(function)() for function in functions] == [1, 2, 3, 4]


def test_a_variable_counts_as_it_is_at_the_call_unless_the_function_changes_it(cache):
    calls = 0

    @cache
    def owner():
        nonlocal calls
        calls += 1
        return tenant

    for tenant in "ab":
        assert [owner(), owner()] == [tenant] * 2
    assert calls == 2


def test_a_recursive_closure_computes_each_result_once(cache):
    calls = []

    @cache
    def fibonacci(n):
        calls.append(n)
        return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

    assert (fibonacci(12), len(calls)) == (144, 13)


def test_a_recursive_closure_can_count_its_calls(cache):
    calls = 0

    @cache
    def fibonacci(n):
        nonlocal calls
        calls += 1
        return n if n < 2 else fibonacci(n - 1) + fibonacci(n - 2)

    assert (fibonacci(12), fibonacci(12), calls) == (144, 144, 13)


def level(user, site="main"):
    return 0


def test_results_of_earlier_releases_are_found_and_forgotten(rig, cache):
    for call in (((7, "main"), {}), ((7,), {})):
        digest = sha256(msgspec.msgpack.encode(call)).hexdigest()
        rig.db.put(f"cache/{__name__}.level/{digest}".encode(), msgspec.msgpack.encode(5))
    assert cache(level)(7) == 5
    cache(level).forget(7)
    assert not rig.db.count(prefix=b"cache/")
