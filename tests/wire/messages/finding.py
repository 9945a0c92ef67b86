"""Finds the messages between processes in the source, so that a new one cannot be forgotten."""

import ast
import re
import sys
from functools import cache, reduce
from importlib import import_module

from tests.tidy.sources import PACKAGE, of_rooms, parsed

from .samples import fields_of, records_in

HOMES = ("model", "raft", "txn", "pd", "wire")
"""The packages in which messages are defined."""


@cache
def messages():
    """The records that a codec names, with their subclasses, their answers, and the records in their fields."""
    for file in of_rooms(*HOMES):  # or the subclasses would depend on what other tests have imported
        _module_of(file)
    found, left = set(), [kind for file in of_rooms("wire", "server", "rpc") for kind in _named_by_codecs(file)]
    homes = tuple(f"flaredb.{home}." for home in HOMES)
    while left:
        if (kind := left.pop()) not in found and kind.__module__.startswith(homes):
            found.add(kind)
            left += filter(_is_in_its_module, kind.__subclasses__())
            left += _named(sys.modules[kind.__module__], re.findall(r"Answer[ a-z]*: (\w+)", kind.__doc__ or ""))
            left += [inner for field in fields_of(kind).values() for inner in records_in(field.hint)]
    return found


def _is_in_its_module(kind):
    """False for the class without slots that ``dataclass`` leaves behind until it is collected."""
    return getattr(sys.modules.get(kind.__module__), kind.__name__, None) is kind


def _named_by_codecs(file):
    """Codecs are all of wire/, and in server/ and rpc/ the modules that use protobuf and the calls of load_record."""
    nodes = list(ast.walk(parsed(file)))
    uses_protobuf = any(getattr(node, "module", "") == "flaredb.wire.pb" for node in nodes)
    if PACKAGE / "wire" not in file.parents and not uses_protobuf:
        loads = (node for node in nodes if isinstance(node, ast.Call) and ast.unparse(node.func) == "load_record")
        nodes = [node for load in loads for node in ast.walk(load)]
    names = {node.name for node in nodes if isinstance(node, ast.ClassDef)}
    names |= {ast.unparse(node) for node in nodes if isinstance(node, ast.Name | ast.Attribute)}
    return _named(_module_of(file), names) if names else []


def _module_of(file):
    parts = file.relative_to(PACKAGE.parent).with_suffix("").parts
    return import_module(".".join(parts).removesuffix(".__init__"))


def _named(module, names):
    named = (reduce(lambda owner, part: getattr(owner, part, None), name.split("."), module) for name in names)
    return [kind for each in named for kind in records_in(each)]
