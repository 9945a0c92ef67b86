"""What a class computes is stored as the class reads it, at a cost that does not follow its size."""

import sys
from dataclasses import dataclass, field, make_dataclass
from typing import Annotated, Any, TypedDict

import msgspec
import pytest

from flaredb import codecs
from flaredb.errors import CodecError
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
    order.amounts |= {2: 7, 3: 0}
    orders.put(order)
    assert stored(db) == {"id": 1, "amounts": {"1": 5, "2": 7}, "total": 12}
    assert orders.index("total").count(12) == 1


def test_a_computed_field_may_have_a_serializer(db):
    kind = pydantic.create_model("Shown", __base__=Order, total=(Annotated[int, pydantic.PlainSerializer(str)], 0))
    order = kind(id=1, amounts={})
    order.amounts[1] = 5
    db.table("things", kind, key="id").put(order)
    assert stored(db)["total"] == "5"


def test_a_row_that_every_read_changes_is_not_written_but_can_be_deleted(db):
    @dataclass
    class Visited:
        id: int
        loads: int = 0

        def __post_init__(self):
            self.loads += 1

    db[pack(("table", "things", "row", 1))] = b'{"id":1,"loads":1}'
    things = db.table("things", Visited, key="id")
    for write in (lambda: things.put(Visited(1)), lambda: things.update(1, lambda same: same)):
        with pytest.raises(CodecError, match="loads, because its class changes that at each read"):
            write()
    assert (things.get(1).loads, things.delete(1)) == (2, True)


class Entry(TypedDict):
    tags: list[str]


Item = msgspec.defstruct("Item", [("entry", Entry)])


@pytest.mark.parametrize(
    ("kind", "item"),
    [
        (dict[str, Any], {"a": {"b": [1]}}),
        (Any, {"a": (1,)}),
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


def test_a_validator_may_sort_items_of_different_classes(db):
    first, second = pydantic.create_model("A", a=(int, ...)), pydantic.create_model("B", b=(int, ...))
    items = Annotated[list[first | second], pydantic.AfterValidator(lambda given: sorted(given, key=repr))]
    kind = pydantic.create_model("Sorted", id=(int, 1), items=(items, ...))
    db.table("things", kind, key="id").put(kind.model_construct(items=[second(b=2), first(a=1)]))
    assert stored(db)["items"] == [{"a": 1}, {"b": 2}]


@pytest.mark.parametrize(("compare", "loads"), [(True, []), (False, []), (False, ["loaded"])])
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
    table.put(record)
    assert table.get(1).log.count("paid") == 1
