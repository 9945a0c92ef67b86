"""No stored value is replaced by a default because its field has an alias, or another stored name."""

from collections import deque
from collections.abc import Sequence
from typing import Annotated, Literal, NamedTuple

import msgspec
import pytest

from flaredb import codecs
from tests.client.test_values import db, everywhere  # noqa: F401

pydantic = pytest.importorskip("pydantic")


class Plain(pydantic.BaseModel):
    pass


class Init(pydantic.BaseModel):
    def __init__(self, **given):
        super().__init__(**given)


class Wrap(pydantic.BaseModel):
    @pydantic.model_validator(mode="wrap")
    @classmethod
    def around(cls, given, handler):
        return handler(given)


class Before(pydantic.BaseModel):
    @pydantic.model_validator(mode="before")
    @classmethod
    def first(cls, given):
        return given


every_base = pytest.mark.parametrize("base", [Plain, Init, Wrap, Before])


def priced(base, alias="netPrice", default=0, config=None, **more):
    configured = type("Configured", (base,), {"model_config": config or {}, "__module__": __name__})
    price = (int, pydantic.Field(default, validation_alias=alias))
    return pydantic.create_model("Priced", __base__=configured, net_price=price, **more)


def read(kind, stored):
    return codecs.json(kind).decode_value(msgspec.json.encode(stored))


@every_base
@pytest.mark.parametrize(
    "config", [{}, {"extra": "allow"}, {"extra": "forbid"}, {"populate_by_name": True}, {"validate_by_alias": False}]
)
def test_a_value_is_found_whatever_its_alias(base, config):
    for alias in ("netPrice", pydantic.AliasPath("prices", 1, "net"), pydantic.AliasChoices("net", "price")):
        for default in (0, ...):
            found = read(priced(base, alias, default, config), {"net_price": 7})
            assert (found.net_price, found.model_extra or {}) == (7, {})


@pytest.mark.thorough
@every_base
@pytest.mark.parametrize("inner", [Plain, Init])
@pytest.mark.parametrize(("outer_name", "name"), [("the_part", "net_price"), ("thePart", "netPrice")])
def test_a_nested_value_is_found(base, inner, outer_name, name):
    part, stored = priced(inner, config={"frozen": True}, tag=(Literal["a"], "a")), {name: 7, "tag": "a"}
    other = priced(inner, "cost", tag=(Literal["b"], "b"))

    @pydantic.dataclasses.dataclass
    class Data:
        net_price: int = pydantic.Field(0, alias="netPrice")

    class Pair(NamedTuple):
        first: part

    for kind, value in [
        *((each, stored) for each in (part | None, other | part, Data, pydantic.RootModel[part])),
        *((each, [stored]) for each in (list[part], frozenset[part], deque[part], Sequence[part], Pair)),
        (tuple[int, part], [1, stored]),
        (dict[int, part], {"1": stored}),
        (Annotated[other | part, pydantic.Field(discriminator="tag")], stored),
        (Annotated[part, pydantic.BeforeValidator(part.model_validate)], stored),
        (Annotated[part, pydantic.PlainValidator(lambda given: part(**given))], stored),
        (Annotated[part, pydantic.WrapValidator(lambda given, handler: handler(given))], stored),
    ]:
        whole = pydantic.create_model("Whole", __base__=base, the_part=(kind, pydantic.Field(None, alias="thePart")))
        assert "net_price=7" in repr(read(whole, {outer_name: value})), kind


@every_base
def test_a_name_has_priority_over_an_alias(base):
    swapped = priced(base, "gross", gross=(int, pydantic.Field(0, alias="net_price")))
    assert dict(read(swapped, {"net_price": 1, "gross": 2})) == {"net_price": 1, "gross": 2}
    for config in ({}, {"populate_by_name": True}):
        assert read(priced(base, config=config), {"net_price": 1, "netPrice": 2}).net_price == 1


def test_an_init_may_take_names_or_aliases():
    class ByName(priced(Plain)):
        def __init__(self, net_price=0):
            super().__init__(netPrice=net_price)

    class ByAlias(priced(Plain)):
        def __init__(self, **given):
            super().__init__(netPrice=given.get("netPrice", 0))

    assert [read(kind, {"net_price": 7}).net_price for kind in (ByName, ByAlias)] == [7, 7]


def test_a_value_that_cannot_reach_its_field_is_an_error():
    with pytest.raises(ValueError, match="valid integer"):
        read(priced(Init), {"net_price": "seven"})
    with pytest.raises(ValueError, match="only from its alias"):
        read(priced(Init, copy_of=(int, pydantic.Field(0, alias="netPrice"))), {"net_price": 1, "copy_of": 2})


@everywhere
@every_base
def test_a_model_with_aliases_is_stored(db, through, base):  # noqa: F811
    kind = priced(base)
    assert through(db, kind, kind(netPrice=7)).net_price == 7


@pytest.mark.parametrize("codec", [codecs.json, codecs.msgpack])
@pytest.mark.parametrize("rename", ["camel", "upper"])
@pytest.mark.parametrize("default", [(0,), ()])
def test_a_struct_reads_what_was_stored_before_it_renamed_its_fields(codec, rename, default):
    part = msgspec.defstruct("Part", [("net_price", int, *default)], rename=rename, forbid_unknown_fields=True)
    whole = msgspec.defstruct("Whole", [("parts", list[part | None], [])], rename=rename)
    data = codec().encode_value({"parts": [{"net_price": 7}, None]})
    assert codec(whole).decode_value(data) == whole([part(7), None])


@pytest.mark.parametrize("is_struct", [False, True])
def test_an_update_keeps_a_value_whose_field_has_got_an_alias(db, is_struct):  # noqa: F811
    fields = [("id", int), ("net_price", int, 0)]
    before = msgspec.defstruct("Priced", fields)
    after = msgspec.defstruct("Priced", fields, rename="camel") if is_struct else priced(Init, id=(int, ...))
    old, new = (db.table("prices", kind, key="id") for kind in (before, after))
    old.put(before(1, 7))
    new.update(1, lambda found: found)
    assert (old.get(1).net_price, new.get(1).net_price) == (7, 7)


def test_an_alias_does_not_take_the_data_of_another_member_of_a_union():
    named = pydantic.create_model("Named", cost=(int, 0))
    for other, value in ((named, named(cost=7)), (dict[str, str], {"cost": "7"})):
        whole = pydantic.create_model("Whole", part=(priced(Plain, "cost", ...) | other, ...))
        assert read(whole, whole.model_construct(part=value).model_dump()).part == value
    whole = pydantic.create_model("Whole", __base__=Init, part=(priced(Init) | dict[str, int], ...))
    assert read(whole, {"part": {"net_price": 7}}).part == {"net_price": 7}


@every_base
def test_a_value_is_found_in_embedded_json(base):
    whole = pydantic.create_model("Whole", part=(pydantic.Json[priced(base)] | None, None))
    assert read(whole, {"part": '{"net_price": 7}'}).part.net_price == 7


def test_a_view_reads_a_dataclass_by_its_alias_too():
    @pydantic.dataclasses.dataclass
    class Data:
        price: int = pydantic.Field(0, alias="cost")

    assert [read(Data, {name: 7}).price for name in ("price", "cost")] == [7, 7]
