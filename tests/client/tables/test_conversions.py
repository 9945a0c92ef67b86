"""What a class converts or computes is stored as the class reads it, at a cost that does not follow its size."""

import sys
from dataclasses import dataclass, field, make_dataclass
from datetime import date
from typing import Annotated, Any, TypedDict

import msgspec
import pytest

from flaredb import codecs
from flaredb.errors import ConversionWarning
from flaredb.tuples import pack

pydantic = pytest.importorskip("pydantic")


def add_up(order):
    order.amounts = {day: amount for day, amount in order.amounts.items() if amount}
    order.total = sum(order.amounts.values())
    return order


FIELDS = [("id", int), ("amounts", dict[int, int]), ("total", int, 0)]


class Order(pydantic.BaseModel):
    id: int
    amounts: dict[int, int]
    total: int = 0
    _add_up = pydantic.model_validator(mode="after")(add_up)


def stored(db):
    return msgspec.json.decode(db[pack(("table", "things", "row", 1))])


@pytest.mark.parametrize(
    "kind",
    [
        *(make("Order", FIELDS, namespace={"__post_init__": add_up}) for make in (make_dataclass, msgspec.defstruct)),
        Order,
    ],
)
def test_a_computed_field_is_stored_and_indexed_as_it_is_read(db, kind):
    orders, order = db.table("things", kind, key="id", indexes={"total": "total"}), kind(id=1, amounts={1: 5})
    order.amounts |= {"2": 7, 3: 0}
    with pytest.warns(ConversionWarning, match="another value of amounts"):
        orders.put(order)
    assert stored(db) == {"id": 1, "amounts": {"1": 5, "2": 7}, "total": 12}
    assert orders.index("total").count(12) == 1


def test_a_computed_field_may_have_a_serializer(db):
    kind = pydantic.create_model("Shown", __base__=Order, total=(Annotated[int, pydantic.PlainSerializer(str)], 0))
    order = kind(id=1, amounts={})
    order.amounts[1] = 5
    with pytest.warns(ConversionWarning):
        db.table("things", kind, key="id").put(order)
    assert stored(db)["total"] == "5"


def test_a_conversion_that_every_read_repeats_is_not_stored(db):
    @dataclass
    class Visited:
        id: int
        loads: int = 0

        def __post_init__(self):
            self.loads += 1

    with pytest.warns(ConversionWarning):
        db.table("things", Visited, key="id").put(Visited(1))
    assert stored(db)["loads"] == 1


class Entry(TypedDict):
    tags: list[str]


Item = msgspec.defstruct("Item", [("entry", Entry)])


@pytest.mark.filterwarnings("ignore::flaredb.errors.ConversionWarning")
@pytest.mark.parametrize(
    ("kind", "item"),
    [
        (dict[str, Any], {"a": {"b": [1]}}),
        (Any, {"a": date.min}),
        (Entry, {"tags": ("a",)}),
        (Item, Item({"tags": []})),
    ],
)
def test_the_check_of_a_write_calls_no_function_for_each_item(kind, item):
    codec = codecs.json(list[kind])

    def calls(value):
        events, read, before = [], codec.decode_value(codec.encode_value(value)), sys.getprofile()
        sys.setprofile(lambda _frame, event, _argument: events.append(event))
        try:
            codec.check_value(value, read)
        finally:
            sys.setprofile(before)
        return events.count("call")

    assert calls([item] * 2000) < 1000


def test_a_dict_in_place_of_a_class_keeps_the_keys_that_the_class_does_not_read(db):
    kind = make_dataclass("Whole", [("id", int), ("part", make_dataclass("Part", [("a", int)]))])
    with pytest.warns(ConversionWarning, match="Part in place of dict"):
        db.table("things", kind, key="id").put(kind(1, {"a": 1, "b": 2}))
    assert stored(db)["part"] == {"a": 1, "b": 2}


def test_a_validator_may_sort_items_of_different_classes(db):
    first, second = pydantic.create_model("A", a=(int, ...)), pydantic.create_model("B", b=(int, ...))
    items = Annotated[list[first | second], pydantic.AfterValidator(lambda given: sorted(given, key=repr))]
    kind = pydantic.create_model("Sorted", id=(int, 1), items=(items, ...))
    with pytest.warns(ConversionWarning):
        db.table("things", kind, key="id").put(kind.model_construct(items=[second(b=2), first(a=1)]))
    assert stored(db)["items"] == [{"a": 1}, {"b": 2}]


@pytest.mark.parametrize("loads", [[], ["loaded"]])
@pytest.mark.parametrize("compare", [True, False])
def test_a_value_that_the_class_moves_to_another_field_is_kept(db, compare, loads):
    @dataclass
    class Logged:
        id: int
        pending: list[str] = field(default_factory=list)
        log: list[str] = field(default_factory=list, compare=compare)

        def __post_init__(self):
            self.log, self.pending = self.log + self.pending + loads, []

    table, record = db.table("things", Logged, key="id"), Logged(1)
    record.pending.append("paid")
    with pytest.warns(ConversionWarning):
        table.put(record)
    assert table.get(1).log.count("paid") == 1
