"""A cached function's key is its call."""

import functools
import logging
import runpy
import secrets
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from enum import Enum
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from types import SimpleNamespace
from uuid import UUID

import msgspec
import pydantic
import pytest

from flaredb import codecs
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
    assert len(before) == (3 if wrap is decorated else 1)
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


class Settings(dict):
    def __init__(self, tenant):
        self.tenant = tenant


def helper(n):
    if n == 1:

        def rate():
            return 1
    else:

        def rate():
            return 2

    return rate


def local_record(n):
    @dataclass
    class Price:
        cents: int

        def total(self):
            return n * self.cents

    return Price(1)


VALUES = {
    "subclass": Settings,
    "factory": lambda n: defaultdict(lambda: n),
    "helper": helper,
    "local record": local_record,
    "partial": lambda n: functools.partial(max, n),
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


def rank(user):
    return 0


@pytest.mark.parametrize(("function", "args"), [(rank, (7,)), (level, (7, "main"))])
def test_a_result_that_0_6_has_stored_is_a_miss(rig, cache, function, args):
    digest = sha256(msgspec.msgpack.encode((args, {}))).hexdigest()
    rig.db.put(f"cache/{__name__}.{function.__name__}/{digest}".encode(), msgspec.msgpack.encode(5))
    assert [cache(function)(7) for _ in range(2)] == [0, 0]
    cache(function).forget(7)
    assert cache(function)(7) == 0


def test_a_decorator_can_change_a_default(cache):
    def greet(name, language="en"):
        return language

    cached = cache(functools.wraps(greet)(lambda name, language="de": greet(name, language)))
    assert [cached("ada"), cached("ada", language="en")] == ["de", "en"]


def test_forget_binds_arguments_although_a_decorator_adds_one_by_name(cache):
    def role(user, session):
        return fresh()

    cached = cache(functools.wraps(role)(lambda user: role(user, session=1)))
    before = cached(7)
    cached.forget(user=7)
    assert cached(7) != before


def test_decorators_of_one_function_have_their_own_results(cache):
    @functools.wraps(level)
    def above(user):
        return level(user) + 1

    @functools.wraps(level)
    def below(user):
        return level(user) - 1

    assert [cache(above)(7), cache(below)(7)] == [1, -1]


def test_a_closure_that_is_made_for_each_call_can_record_its_calls(cache):
    calls, counts, loads = [], {"misses": 0}, 0

    def load(tenant):
        nonlocal loads
        loads += 1
        return tenant

    def handle(tenant):
        @cache
        def report():
            calls.append(tenant)
            counts["misses"] += 1
            return load(tenant)

        return report()

    assert [handle(tenant) for tenant in "abab"] == list("abab")
    assert (calls, counts, loads) == (["a", "b"], {"misses": 2}, 2)


def test_a_list_that_is_also_read_counts(cache):
    def totals(numbers):
        direct = cache(lambda: numbers.append(0) or sum(numbers))
        nested = cache(lambda: numbers.append(0) or sum(numbers[at] for at in (0, 1)))
        return direct(), nested()

    assert [totals([1]), totals([2])] == [(1, 1), (2, 2)]


def test_closures_stop_sharing_when_their_contents_become_different(cache):
    def shop():
        prices = {}
        return prices, cache(lambda item: prices.get(item))

    (prices, ours), (_, theirs) = shop(), shop()
    assert [ours("tea"), theirs("tea"), theirs("rice")] == [None] * 3
    prices.update(tea=1, rice=2, salt=3)
    assert [ours("tea"), ours("rice"), ours("salt"), theirs("salt")] == [None, 2, 3, None]
    theirs.forget("tea")
    assert [ours("tea"), theirs("tea")] == [1, None]
    prices["tea"] = 4
    assert ours("tea") == 1
    ours.forget("tea")
    assert ours("tea") == 4


def test_a_variable_behind_a_decorator_counts_as_it_is_at_the_call(cache):
    owner = cache(decorated(lambda: tenant))
    for tenant in "ab":
        assert owner() == tenant


@pytest.mark.parametrize("make", [Request, lambda n: UUID(int=n), lambda n: HTTPStatus(200 + n)])
def test_a_global_function_can_be_defined_again(cache, make, monkeypatch):
    for tenant in map(make, range(3)):
        monkeypatch.setitem(globals(), "shown", cache(decorated(SHOWN, tenant)))
        assert shown() == repr(tenant)


def shown(value):
    return repr(value)


SHOWN = shown


class Unbound:
    """Like a web framework's proxy outside of a request."""

    def __call__(self):
        pass

    def __getattr__(self, name):
        raise RuntimeError("no request")


def friends():
    people = [Tenant([]) for _ in range(15)]
    for person in people:
        person.id.extend(people)
    return people


@pytest.mark.parametrize("make", [Unbound, friends, lambda: ["\udcff"], lambda: 1 << 80])
def test_anything_can_be_captured(cache, make):
    report = capturing(cache, make())
    before = report()
    assert report() == before
    report.forget()
    assert report() != before


def test_the_level_of_a_logger_does_not_count(cache):
    one, two = (capturing(cache, logging.Logger("shop", level))() for level in (10, 20))
    assert one == two


def test_views_count_by_their_codecs(rig, cache):
    kinds = ("utf-8", "json", "msgpack", codecs.json(Tenant), codecs.json(Shop), codecs.json(Shop))
    assert len({capturing(cache, rig.db.view("a/", codec))()[0] for codec in kinds}) == 5


def test_a_model_can_hold_what_only_pydantic_encodes(cache):
    class Search(pydantic.BaseModel):
        folders: set[Path]
        depths: dict[Path, int]

    assert cache(lambda search: len(search.folders))(Search(folders={Path("a")}, depths={Path("a"): 1})) == 1


def test_classes_of_one_name_in_two_modules_are_different_arguments(cache):
    module_of = cache(lambda record: record.__module__)
    for module in ("billing", "users"):
        assert module_of(msgspec.defstruct("Id", ["id"], module=module)(1)) == module


def test_tables_count_by_their_classes(shop):
    cache = Cache(shop.db, b"cache/", ttl=60)
    one, two = (capturing(cache, shop.db.table("t", kind, key="id"))() for kind in (Tenant, Shop))
    assert one != two


def test_a_module_that_is_loaded_again_keeps_its_results(cache, tmp_path):
    path = tmp_path / "roles.py"
    path.write_text("@cache\ndef role(user, site='main', tags=()):\n    return fresh()\nresult = role(7)")
    assert len({runpy.run_path(path, {"cache": cache, "fresh": fresh})["result"] for _ in range(2)}) == 1


@pytest.mark.thorough
def test_recipes_do_not_load_the_tables():
    code = "import sys, flaredb.recipes.aio; sys.exit('flaredb.client.tables' in sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)
