"""Lazy dataclasses behave as the standard ones do."""

import copy
import dataclasses
import inspect
import pickle
from dataclasses import FrozenInstanceError, field, replace

import pytest

from flaredb.model.cluster import StoreMeta
from flaredb.support import lazy_dataclasses

KINDS = [{"frozen": True}, {}, {"eq": False}]


def classes(module, **kind):
    @module.dataclass(slots=True, **kind)
    class Empty:
        """No fields."""

    @module.dataclass(slots=True, **kind)
    class Base:
        """Every kind of field."""

        key: bytes
        count: int = 1
        names: tuple = field(default_factory=lambda: ("new",))
        hidden: int = field(default=0, repr=False)
        ignored: int = field(default=0, compare=False)

        def __post_init__(self):
            if self.count < 0:
                raise ValueError("negative")

    @module.dataclass(slots=True, **kind)
    class Derived(Base):
        """Changes a default, and has a method of its own."""

        count: int = 2
        more: str = ""

        def __repr__(self):
            return f"derived {self.count} {self.more}"

    return Empty, Base, Derived


def outcome(call):
    try:
        return call()
    except (TypeError, ValueError, AttributeError) as error:
        return type(error)


def behaviour(empty, base, derived):
    one = base(b"k")
    others = [base(b"k"), base(b"k", 2), base(b"k", hidden=1), base(b"k", ignored=1), derived(b"k", 1), empty(), None]
    return [
        [repr(each) for each in others],
        [(one == each, one != each) for each in others],
        [outcome(lambda each=each: hash(each) == hash(one)) for each in others],
        empty() == empty(),
        [list(inspect.signature(each).parameters) for each in (empty, base, derived)],
        [(each.__slots__, each.__match_args__) for each in (empty, base, derived)],
        [outcome(call) for call in (base, lambda: base(b"k", -1), lambda: derived(b"k", -1), lambda: base(b"k", no=1))],
        [repr(each) for each in (replace(one, count=5), copy.copy(one), copy.deepcopy(derived(b"k", more="m")))],
        dataclasses.asdict(derived(b"k", names=())),
        [outcome(lambda: setattr(one, "count", 3)), one.count, outcome(lambda: delattr(one, "count"))],
    ]


@pytest.mark.parametrize("kind", KINDS, ids=str)
def test_they_behave_as_standard_ones_at_the_first_use_and_later(kind):
    expected = behaviour(*classes(dataclasses, **kind))
    lazy = classes(lazy_dataclasses, **kind)
    assert behaviour(*lazy) == expected
    assert behaviour(*lazy) == expected


def test_a_method_is_compiled_once_and_only_when_it_is_used():
    _, base, _ = classes(lazy_dataclasses, frozen=True)
    assert not inspect.isfunction(vars(base)["__init__"])
    base(b"k")
    assert [name for name in ("__init__", "__repr__", "__eq__") if inspect.isfunction(vars(base)[name])] == ["__init__"]


def test_a_frozen_instance_can_be_pickled():
    meta = StoreMeta(1, "host:1")
    assert pickle.loads(pickle.dumps(meta)) == meta
    with pytest.raises(FrozenInstanceError):
        meta.address = ""


@pytest.mark.parametrize("option", [{"init": False}, {"kw_only": True}, {"hash": False}], ids=str)
def test_a_field_that_it_would_treat_wrongly_is_refused(option):
    with pytest.raises(TypeError, match=r"needs dataclasses\.dataclass"):

        @lazy_dataclasses.dataclass(slots=True)
        class Unusual:
            count: int = field(default=0, **option)
