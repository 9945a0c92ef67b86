"""Tables, views, queues and caches take the same values, and refuse those that would read back with another meaning."""

import datetime
import subprocess
import sys
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal, TypedDict
from uuid import UUID, uuid4

import msgspec
import pytest

import flaredb
from flaredb import codecs
from flaredb.recipes import Cache, Queue
from flaredb.testing import MemoryDatabase
from flaredb.tuples import pack
from tests.patience import HANG_S

pydantic = pytest.importorskip("pydantic")

NOON = datetime.datetime(2026, 1, 5, 12, tzinfo=datetime.UTC)


class State(Enum):
    OPEN = "open"


class Deposit(pydantic.BaseModel):
    amount: int


class Withdrawal(pydantic.BaseModel):
    amount: int


class Fee(pydantic.BaseModel):
    kind: Literal["fee"]


class Box[T](pydantic.BaseModel):
    item: T


class Secret(pydantic.BaseModel):
    text: pydantic.SecretStr


class Moment(datetime.datetime):
    pass


class Point(TypedDict):
    x: int


@dataclass
class Line:
    price: int

    def __eq__(self, other):
        return True

    __hash__ = None


@dataclass
class Reduced(Line):
    percent: int


@dataclass
class Invitation:
    token: UUID = field(init=False)

    def __post_init__(self):
        self.token = uuid4()


@dataclass
class Loaded:
    token: UUID = field(init=False, compare=False)

    def __post_init__(self):
        self.token = uuid4()


ByName = Annotated[
    State,
    pydantic.PlainSerializer(lambda state: state.name),
    pydantic.BeforeValidator(lambda given: State[given] if isinstance(given, str) else given),
]


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        yield db


def model(**fields):
    return pydantic.create_model("Thing", **{name: (kind, ...) for name, kind in fields.items()})


def through_table(db, kind, value):
    holder = make_dataclass("Holder", [("id", int), ("value", kind)])
    if kind == Deposit | Withdrawal or kind == Deposit | Fee:  # msgspec has no unions of other classes than its own
        holder = model(id=int, value=kind)
    table = db.table("things", holder, key="id")
    table.put(holder(id=1, value=value))
    return table.get(1).value


def through_view(db, kind, value):
    view = db.view("view/", codecs.tuple_keys(codecs.json(kind)))
    view[(1,)] = value
    return view[(1,)]


def through_queue(db, kind, value):
    queue = Queue(db, b"jobs/", codec=codecs.msgpack(kind))
    queue.put(value)
    return queue.claim(timeout=HANG_S).data


def through_cache(db, kind, value):
    results = [value]

    @Cache(db, b"cache/", ttl=3600, timeout=HANG_S)
    def compute(_argument) -> kind:
        return results.pop()

    compute(Deposit(amount=1))
    return compute(Deposit(amount=1))


everywhere = pytest.mark.parametrize("through", [through_table, through_view, through_queue])


@pytest.mark.parametrize("through", [through_table, through_view, through_queue, through_cache])
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Deposit, Deposit(amount=1)),
        (dict[int, list[Deposit | None]], {2: [Deposit(amount=1), None], 1: []}),
        (Deposit | Fee, Fee(kind="fee")),
        (Box[ByName], Box[ByName](item=State.OPEN)),
        (Box[set[int]], Box(item={10, 9})),
        (pydantic.RootModel[list[int]], pydantic.RootModel[list[int]]([2, 1])),
        (datetime.datetime, Moment(2026, 1, 5, tzinfo=datetime.UTC)),
        (Moment, Moment(2026, 1, 5, 1, 2, 3, 4)),
        (frozenset[UUID], frozenset(UUID(int=n) for n in range(9))),
        (set[datetime.datetime], {NOON, NOON.replace(hour=13)}),
        (float, 3),
        (Loaded, Loaded()),
    ],
)
def test_a_value_reads_back_equal(db, through, kind, value):
    assert through(db, kind, value) == value


@everywhere
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (list[Line], [Reduced(1, 2)]),
        (Point, {"x": 1, "y": 2}),
        (dict[str, tuple[int, Point | None]], {"a": (1, None), "b": (2, {"x": 1, "y": 2})}),
        (Deposit, pydantic.create_model("Noted", __base__=Deposit, note=(str, "a"))(amount=1)),
        (Deposit | Withdrawal, Withdrawal(amount=1)),
        (Secret, Secret(text="password")),
        (Any, Secret(text="password")),
    ],
)
def test_a_value_that_would_lose_data_is_refused(db, through, kind, value):
    with pytest.raises(flaredb.CodecError, match="would be lost") as raised:
        through(db, kind, value)
    assert "password" not in str(raised.value)
    assert db.count() == 0


@everywhere
@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (State, "open"),
        (set[str], ["a", "b", "a"]),
        (float, 2**53 + 1),
        (UUID, str(UUID(int=1))),
        (Deposit, Withdrawal(amount=1)),
        (Deposit, {"amount": 1}),
        (Any, Decimal("1.5")),
        (Any, Deposit(amount=1)),
    ],
)
@pytest.mark.parametrize("hooks", [{}, {"__post_init__": lambda _self: None}])
def test_a_value_that_would_change_its_type_is_refused_by_the_name_of_its_field(db, through, kind, value, hooks):
    item = make_dataclass("Item", [("price", kind)], namespace=hooks)
    with pytest.raises(flaredb.CodecError, match=r"\['a'\]\[0\]\.price \(\w+ in place of \w+\): declare"):
        through(db, dict[str, list[item]], {"empty": [], "a": [item(value)]})
    assert db.count() == 0


@pytest.mark.parametrize("through", [through_table, through_view])
@pytest.mark.parametrize("part", [object(), float("nan"), {1: 2}])
def test_a_part_that_json_cannot_hold_is_named(db, through, part):
    with pytest.raises((TypeError, ValueError), match=r"\['parts'\]\[1\]"):
        through(db, Any, {"name": "a", "parts": [0, part]})


@pytest.mark.parametrize(
    ("kind", "wrap"),
    [
        (datetime.datetime, lambda at: at),
        (dict[datetime.datetime, set[datetime.datetime]], lambda at: {at: {at}}),
        (list[datetime.datetime], lambda at: [NOON] * 500 + [at]),
        (tuple[datetime.datetime, Any], lambda at: (at, [NOON, b"a"])),
    ],
)
def test_messagepack_keeps_the_offset_of_a_declared_datetime(db, kind, wrap):
    local = NOON.astimezone(datetime.timezone(datetime.timedelta(hours=2)))
    view = db.view("view/", codecs.msgpack(kind))
    view["utc"], view["local"] = wrap(NOON), wrap(local)
    assert repr(view["local"]) == repr(msgspec.msgpack.decode(db[b"view/local"], type=kind)) == repr(wrap(local))
    assert db[b"view/utc"] == msgspec.msgpack.encode(wrap(NOON))
    with pytest.raises(flaredb.CodecError, match=r"str in place of datetime.*in UTC"):
        db.view("view/", "msgpack")["local"] = {"at": local}


@everywhere
def test_a_validator_that_changes_its_value_at_each_read_is_refused(db, through):
    kind = model(password=Annotated[str, pydantic.AfterValidator(lambda text: f"hash of {text}")])
    with pytest.raises(flaredb.CodecError, match="password, because its class changes that at each read") as raised:
        through(db, kind, kind(password="secret"))
    assert ("secret" in str(raised.value), db.count()) == (False, 0)


@everywhere
def test_a_model_may_normalise_a_value_and_hold_the_values_of_enums(db, through):
    class User(pydantic.BaseModel, use_enum_values=True):
        email: Annotated[str, pydantic.AfterValidator(str.lower)]
        state: State = State.OPEN

    assert vars(through(db, User, User.model_construct(email="A@B"))) == {"email": "a@b", "state": "open"}


@everywhere
def test_nanoseconds_are_not_dropped_in_silence(db, through):
    class Precise(datetime.datetime):
        nanosecond, __hash__ = 1, None

        def __eq__(self, other):
            return False

    with pytest.raises(flaredb.CodecError, match="another value"):
        through(db, datetime.datetime, Precise(2026, 1, 5))


@pytest.mark.parametrize("through", [through_table, through_view, through_queue, through_cache])
def test_parts_may_point_to_their_model_in_private_but_not_by_a_field(db, through):
    class Line(pydantic.BaseModel):
        order: Any = pydantic.Field(None, exclude=True, repr=False)
        _order: Any = None

    class Order(pydantic.BaseModel):
        link: str
        lines: list[Line]

        def model_post_init(self, _):
            for line in self.lines:
                setattr(line, self.link, self)

    read = through(db, Order, Order(link="_order", lines=[Line(), Line()]))
    assert [line._order is read for line in read.lines] == [True, True]
    with pytest.raises((flaredb.errors.CodecError, TypeError), match="nested more than"):
        through(db, Order, Order(link="order", lines=[Line(), Line()]))


def test_equal_models_have_equal_bytes():
    kind = model(counts=dict[str, int], tags=set[int])
    one, other = kind(counts={"a": 1, "b": 2}, tags=[0, 8]), kind(counts={"b": 2, "a": 1}, tags=[8, 0])
    for codec in (codecs.json(), codecs.msgpack()):
        assert codec.encode_value(one) == codec.encode_value(other)
        assert codec.encode_value({UUID(int=1): one}) == codec.encode_value({UUID(int=1): other})


@pytest.mark.parametrize(
    ("kind", "given", "stored"),
    [
        (ByName, State.OPEN, "OPEN"),
        (pydantic.Base64Bytes, b"YWJj", "YWJj"),
        (pydantic.HttpUrl, "https://example.com/a", "https://example.com/a"),
        (IPv4Address, "192.0.2.1", "192.0.2.1"),
    ],
)
def test_a_record_is_found_by_its_own_values_and_by_their_stored_form(db, kind, given, stored):
    thing = model(id=kind, others=set[kind])
    things = db.table("things", thing, key="id", indexes={"others": flaredb.Each("others")})
    things.put(record := thing(id=given, others=[given]))
    for value in (record.id, stored):
        assert [things.get(value), *things.index("others").scan(value), *things.scan(start=value)] == [record] * 3


@pytest.mark.parametrize("is_dataclass", [False, True])
def test_a_key_follows_a_serializer_of_the_class_unless_that_rounds_it(db, is_dataclass):
    class Price(*[] if is_dataclass else [pydantic.BaseModel]):
        code: str
        amount: Annotated[Decimal, pydantic.PlainSerializer(lambda amount: f"{amount:.2f}")]

        @pydantic.field_serializer("code")
        def dump(self, code):
            return f"#{code}"

        @pydantic.field_validator("code")
        @classmethod
        def load(cls, code):
            return code.removeprefix("#")

    kind = pydantic.dataclasses.dataclass(Price) if is_dataclass else Price
    prices = db.table("prices", kind, key=("code", "amount"))
    prices.put(price := kind(code="a", amount=Decimal("1.23")))
    assert prices.get_many([("a", price.amount), ("a", Decimal("1.234"))]) == [price, None]
    assert prices.count("a", end=Decimal("1.234")) == 1


@pytest.mark.parametrize(
    "options",
    [
        {"alias": "credit", "default": 0},
        {"alias": "credit"},
        {"validation_alias": pydantic.AliasChoices("cash", "credit"), "default": 0},
    ],
)
def test_an_alias_reads_a_field_under_its_earlier_name(db, options):
    inner = pydantic.create_model("Inner", balance=(int, pydantic.Field(**options)))
    kind = pydantic.create_model("Account", __base__=inner, id=(int, ...), parts=(list[inner], ...))
    row = {"id": 1, "credit": 7, "parts": [{"credit": 8}, {"credit": 1, "balance": 9}]}
    db.put(pack(("table", "accounts", "row", 1)), msgspec.json.encode(row))
    accounts = db.table("accounts", kind, key="id")
    assert [part.balance for part in (accounts.get(1), *accounts.get(1).parts)] == [7, 8, 9]
    accounts.update(1, lambda account: account.model_copy(update={"balance": 0}))
    assert accounts.get(1).balance == 0


def test_an_alias_does_not_take_the_value_of_another_field(db):
    fields = {"low": (int, pydantic.Field(0, alias="high")), "high": (int, pydantic.Field(0, alias="low"))}
    db.put(pack(("table", "things", "row", 5)), b'{"high": 5}')
    found = db.table("things", pydantic.create_model("Swapped", **fields), key="high").get(5)
    assert (found.low, found.high) == (0, 5)


FROZEN = """
from __future__ import annotations
import dataclasses, datetime, flaredb, freezegun

@dataclasses.dataclass
class Event:
    at: datetime.datetime
    day: datetime.date

def store(db):
    event = Event(datetime.datetime.now(datetime.UTC), datetime.date.today())
    events, view = db.table("events", Event, key="at", indexes={"day": "day"}), db.view("v", flaredb.codecs.json(Event))
    events.put(event)
    view["a"] = event
    assert [events.get(event.at), *events.index("day").scan(start=event.day), view["a"]] == [event] * 3

with flaredb.MemoryDatabase() as db:
    with freezegun.freeze_time("2024-01-01"):
        store(db)
    store(db)
"""


@pytest.mark.thorough
def test_frozen_times_are_stored_even_if_tables_are_first_used_while_frozen():
    pytest.importorskip("freezegun")
    done = subprocess.run([sys.executable, "-c", FROZEN], capture_output=True, text=True, timeout=HANG_S)
    assert done.returncode == 0, done.stderr


def test_a_row_is_refused_that_its_class_cannot_read_with_the_default_of_an_indexed_field(db):
    newer = make_dataclass("Newer", [("id", int), ("level", int, 0)])
    db.table("things", newer, key="id", indexes={"level": "level"}).build_indexes()
    strict = msgspec.defstruct("Strict", [("id", int)], forbid_unknown_fields=True)
    with pytest.raises(flaredb.CodecError, match="fields that Strict refuses"):
        db.table("things", strict, key="id").put(strict(1))


@pytest.mark.parametrize(
    "base", [make_dataclass("Base", [("n", int)]), msgspec.defstruct("Base", [("n", int)]), model(n=int)]
)
@everywhere
def test_a_subclass_without_further_fields_is_refused(db, through, base):
    class Described(base):
        def describe(self):
            return str(self.n)

    with pytest.raises(flaredb.CodecError, match="in place of Described"):
        through(db, base, Described(n=1))


@everywhere
def test_a_field_that_its_class_always_computes_anew_is_refused(db, through):
    with pytest.raises(flaredb.CodecError, match=r"another value of .*token"):
        through(db, Invitation, Invitation())


@pytest.mark.parametrize("make", [lambda: make_dataclass("Base", [("n", int)]), lambda: model(n=int)])
@everywhere
def test_the_eq_of_a_subclass_hides_nothing(db, through, make):
    base = make()
    through(db, base, base(n=1))
    lenient = type("Lenient", (base,), {"__eq__": lambda self, other: self.n == other.n, "__module__": __name__})
    with pytest.raises(flaredb.CodecError, match="in place of Lenient"):
        through(db, base, lenient(n=1))


def test_a_loss_is_found_at_the_end_of_a_long_value(db):
    with pytest.raises(flaredb.CodecError, match="another value of percent"):
        through_view(db, list[Line], [*map(Line, range(500)), Reduced(1, 2)])
    with pytest.raises(flaredb.CodecError, match=r"another value of \[500\]\['price'\]"):
        through_view(db, Any, [{"price": 1}] * 500 + [{"price": Decimal(1)}])


@pytest.mark.parametrize("through", [through_table, through_view, through_queue])
def test_a_private_field_of_attrs_is_not_dropped(db, through):
    attrs = pytest.importorskip("attrs")
    kind = attrs.make_class("Purse", {"_cents": attrs.field(type=int, default=0)})
    with pytest.raises(flaredb.CodecError, match="_cents, whose data would be lost"):
        through(db, list[kind], [kind()] * 200 + [kind(5)])
    assert through(db, list[kind], [kind()]) == [kind()]
