"""Python's own tools see the public API: help(), dir(), completion, import * and typing.get_type_hints."""

import builtins
import importlib
import inspect
import json
import pydoc
import re
import rlcompleter
import subprocess
import sys
import typing
from collections.abc import Callable
from contextlib import suppress
from unittest import mock

import pytest

import flaredb
from flaredb.codecs import Codec, Name
from tests.patience import HANG_S

PACKAGES = [flaredb, flaredb.aio]
MODULES = ["", ".aio", ".codecs", ".errors", ".recipes", ".recipes.aio", ".testing", ".tuples"]
MODULES += [".integrations.asgi", ".integrations.opentelemetry"]
INTERNAL = ("flaredb.client.core.steps", "flaredb.client.txn.call_order")
"""A transaction returns these to tables and recipes."""

STARRED_TWICE = """
import json
def starred():
    names = {}
    exec("from flaredb import *", names)
    return sorted(names)
first = starred()
import flaredb, flaredb.status
flaredb.open, flaredb.TimeoutError, flaredb.ConnectionError
print(json.dumps([first, starred()]))
"""


def public_names(package):
    return {*package._HOMES, *package.__all__}


@pytest.mark.parametrize("package", PACKAGES)
def test_dir_and_completion_list_the_public_names(package):
    assert [name for name in dir(package) if not name.startswith("__")] == sorted(public_names(package))
    offered = rlcompleter.Completer({"it": package}).attr_matches("it.")
    assert {re.match(r"it\.(\w+)", text)[1] for text in offered} == public_names(package)


@pytest.mark.parametrize("package", PACKAGES)
def test_help_describes_every_class_and_function(package):
    class Brief(pydoc.TextDoc):
        def docclass(self, kind, name=None, *more):  # the members would take seconds
            return f"{name}()"

    described = re.findall(r"^    (\w+)\(", pydoc.plain(Brief().docmodule(package)), re.MULTILINE)
    assert {name for name in public_names(package) if callable(getattr(package, name))} <= set(described)


@pytest.mark.parametrize("package", PACKAGES)
def test_importing_everything_gives_all_names_but_the_built_in_ones(package):
    names = {}
    exec(f"from {package.__name__} import *", names)
    assert names.keys() - {"__builtins__"} == public_names(package) - vars(builtins).keys()


@pytest.mark.thorough
def test_importing_everything_does_not_depend_on_what_ran_before():
    first, later = json.loads(subprocess.check_output([sys.executable, "-c", STARRED_TWICE], timeout=HANG_S))
    assert first == later
    assert {"Database", "ConflictError", "aio", "recipes"} <= set(first)


def is_own(value):
    return (inspect.isclass(value) or inspect.isfunction(value)) and value.__module__.startswith("flaredb.")


def methods_of(kind):
    for name in dir(kind):
        if not name.startswith("_") or name.endswith("__"):
            member = inspect.getattr_static(kind, name, None)
            yield next(
                (getattr(member, inner) for inner in ("fget", "func", "__func__") if hasattr(member, inner)), member
            )


def parts_of(hint):
    yield typing.get_origin(hint) or hint
    if typing.get_origin(hint) is not typing.Literal:
        for argument in hint if isinstance(hint, list) else typing.get_args(hint):
            yield from parts_of(argument)


def exported():
    modules = [importlib.import_module(f"flaredb{name}") for name in MODULES]
    return [
        value
        for module in modules
        for name, value in inspect.getmembers(module, is_own)
        if name in getattr(module, "__all__", ()) or value.__module__ == module.__name__
    ]


def test_signatures_help_and_mocks_need_no_name_that_only_type_checkers_see():
    values = set(exported())
    methods = {method for kind in filter(inspect.isclass, values) for method in filter(is_own, methods_of(kind))}
    assert len(methods) > 300
    for value in values | methods:
        with suppress(ValueError):  # a built-in constructor has no signature
            inspect.signature(value)
        inspect.get_annotations(value)
    assert "scan(" in pydoc.render_doc(flaredb.Database, renderer=pydoc.plaintext)
    for value in (flaredb.open, flaredb.Database):
        mock.create_autospec(value)


@pytest.mark.thorough
def test_every_public_name_has_help_and_can_be_mocked():
    for value in set(exported()):
        pydoc.render_doc(value)
        mock.create_autospec(value)


@pytest.mark.thorough
def test_the_hints_of_the_api_and_of_what_it_returns_are_types():
    left = exported()
    seen, failed = set(), []
    while left:
        if (value := left.pop()) in seen or value.__module__ in INTERNAL:
            continue
        seen.add(value)
        left += filter(is_own, methods_of(value) if inspect.isclass(value) else typing.get_overloads(value))
        try:
            hints = typing.get_type_hints(value)
        except NameError as error:
            failed.append(f"{value.__module__}.{value.__qualname__}: {error}")
            continue
        assert not [
            part for hint in hints.values() for part in parts_of(hint) if isinstance(part, str | typing.ForwardRef)
        ]
        left += filter(is_own, parts_of(hints.get("return")))
    assert not failed, "\n".join(["see flaredb.support.lazy_types:", *failed])
    assert len(seen) > 800


@pytest.mark.parametrize("package", PACKAGES)
def test_hints_name_the_real_classes(package):
    hints = typing.get_type_hints(package.open)
    assert hints["return"] == package.Database | package.TypedDatabase[typing.Any, typing.Any]
    assert hints["codec"] == Name | Codec[typing.Any, typing.Any] | None
    assert typing.get_type_hints(package.Database.transaction)["return"] is package.Transaction
    work = next(iter(typing.get_type_hints(package.Database.run_transaction).values()))
    assert (typing.get_origin(work), typing.get_args(work)[0]) == (Callable, [package.Transaction])


@pytest.mark.thorough
def test_views_of_raw_data_load_no_transactions():
    program = "import flaredb, sys; flaredb.connect, flaredb.TypedClient; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=HANG_S).split()
    assert "flaredb.client.interface" in loaded
    assert "flaredb.client.core.txn.operations" not in loaded
