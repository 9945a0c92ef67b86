"""Prints the public surface of the FlareDB on the path as JSON: name -> list. test_surface.py compares two of them.

The order of a list counts, unless its name ends in " *". With --documented, only what the user docs show is printed.
"""

import contextlib
import enum
import importlib
import inspect
import io
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from pathlib import Path

import click
import msgspec

import flaredb
from flaredb.cli.main import cli, main
from flaredb.client.options import ConnectOptions
from flaredb.local.ports import PortPicker
from flaredb.server.settings.settings import PdSettings, StoreSettings

MODULES = ["", ".aio", ".errors", ".testing", ".recipes", ".codecs", ".tuples", ".pytest_plugin"]
MODULES += [".integrations.asgi", ".integrations.django", ".integrations.opentelemetry"]
PROTOCOLS = re.compile(r"__(a?enter|a?exit|a?iter|a?next|(get|set|del)item|contains|call|len|bool)__")
COMMANDS = [
    *(f"ctl {words}" for words in ("store", "store 1", "store limit", "region", "region key k", "member", "health")),
    *(f"ctl {words}" for words in ("cluster", "cluster status", "scheduler show", "operator show", "operator history")),
    *(f"kv {words}" for words in ("scan", "get k", "count")),
    "status",
    "top --once",
]
START_S = 300
USER_DOCS = ["README.md", "docs/*.md", "docs/reference/*.md", "docs/examples/*.py"]

SERVE = """
import os
from aiohttp import web
add = web.Resource.add_route
def noted(resource, method, *more, **named):
    with open(os.environ["ROUTES"], "a") as file:
        print(method, resource.canonical, file=file)
    return add(resource, method, *more, **named)
web.Resource.add_route = noted
from flaredb.cli.main import main
main()
"""


def python_names():
    seen = set()
    for module in (importlib.import_module("flaredb" + name) for name in MODULES):
        own = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
        for name in dict.fromkeys([*getattr(module, "__all__", ()), *getattr(module, "_HOMES", ())]) or own:
            if name.startswith("_"):
                continue
            path, value = f"python {module.__name__}.{name}", getattr(module, name)
            yield path, []
            home = getattr(module, "_HOMES", {}).get(name, "flaredb.client")
            if home.removeprefix("flaredb") in MODULES:
                continue  # it is described there
            if callable(value) and id(value) not in seen:
                seen.add(id(value))
                yield from members(path, value) if inspect.isclass(value) else signature(path, value)


def members(path, kind):
    if issubclass(kind, enum.Enum):
        yield from ((f"{path}.{name}", [repr(item.value)]) for name, item in kind.__members__.items())
        return
    yield from signature(path, kind)
    if issubclass(kind, Exception):
        yield from ((f"{path} is {base.__name__}", []) for base in kind.__mro__[1:-3])
    for name in {name for base in kind.__mro__ if base.__module__.startswith("flaredb") for name in vars(base)}:
        if PROTOCOLS.fullmatch(name) or not name.startswith("_"):
            yield f"{path}.{name}", []
            if inspect.isroutine(getattr(kind, name)) and not name.startswith("_"):
                yield from signature(f"{path}.{name}", getattr(kind, name))


def signature(path, function):
    """Positional parameters in order, and those by name only. "=" marks one with a default."""
    with contextlib.suppress(ValueError):
        found = inspect.signature(function).parameters.values()
        names = {each: each.name + "=" * (each.default is not each.empty) for each in found if each.name != "self"}
        yield path, [name for each, name in names.items() if each.kind <= each.POSITIONAL_OR_KEYWORD]
        named = [name for each, name in names.items() if each.kind == each.KEYWORD_ONLY]
        if any("Unpack[ConnectOptions]" in str(each.annotation) for each in found):
            named += [f"{name}=" for name in ConnectOptions.__annotations__]
        if named:
            yield f"{path} *", sorted(named)


def flags(path, command):
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    yield path, [("one" if each.nargs == 1 else "many") + "=" * (not each.required) for each in arguments]
    words = []
    for each in command.params:
        names = ["argument"] if each in arguments else [*each.opts, *each.secondary_opts]
        words += [f"{names[-1]} {choice}=" for choice in getattr(each.type, "choices", ())]
        if each not in arguments:
            words += [name + " VALUE" * (not each.is_flag) + "=" * (not each.required) for name in names]
    yield f"{path} *", sorted(words)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from flags(f"{path} {name}", command.get_command(context, name))


def settings(path, kind):
    for field in msgspec.structs.fields(kind):
        key = path + field.name.removesuffix("_ms").removesuffix("_bytes").replace("_", "-")
        if inspect.isclass(field.type) and issubclass(field.type, msgspec.Struct):
            yield from settings(f"{key}.", field.type)
        else:
            yield key, []


def printed(words):
    with contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())) as out, contextlib.suppress(SystemExit):
        main(words)
    out.seek(0)
    return out.read()


def json_keys(value, path=""):
    if isinstance(value, list):
        return {key for item in value for key in json_keys(item, path)}
    if isinstance(value, dict):
        return {key for name, item in value.items() for key in (path + name, *json_keys(item, f"{path}{name}."))}
    return set()


def outputs(address):
    """The columns of the tables that a command makes for a pipe, and the keys of its JSON."""
    table = importlib.import_module("flaredb.cli.output").Table
    make, made = table.__init__, []
    table.__init__ = lambda self, *more, **named: made.append(self) or make(self, *more, **named)
    for command in COMMANDS:
        words = [*command.split(), "--pd", address, "-o"]
        made.clear()
        first_line = printed([*words, "tsv"]).partition("\n")[0]
        if made:
            yield f"columns of {command}", [column.heading for column in made[0].columns]
        else:
            yield f"columns of {command}", ["unnamed"] * len(first_line.split("\t"))
        keys = json_keys(json.loads(printed([*words, "json"])))
        yield f"json of {command} *", sorted(key for key in keys if not re.search(r"rates\.|is_busy", key))


def served(directory):
    """Routes, metrics and outputs of a running PD and store."""
    picker = PortPicker()
    pd, members, store, peers, status = (f"127.0.0.1:{picker.pick()}" for _ in range(5))
    commands = {
        "pd": f"--client-urls http://{pd} --peer-urls http://{members}",
        "server": f"--pd-endpoints {pd} --addr {store} --peer-addr {peers} --status-addr {status}",
    }
    with contextlib.ExitStack() as running:
        for name, words in commands.items():
            command = [sys.executable, "-c", SERVE, name, *words.split(), "--data-dir", directory / name]
            environment = {**os.environ, "ROUTES": str(directory / f"{name}.routes")}
            running.callback(running.enter_context(subprocess.Popen(command, env=environment, stdout=sys.stderr)).kill)
        end_s = time.monotonic() + START_S
        while '"leader_count": 1' not in printed(["ctl", "store", "--pd", pd, "-o", "json"]):
            assert time.monotonic() < end_s, "the cluster did not start"
            threading.Event().wait(0.2)
        for connect in (flaredb.connect, flaredb.open):
            with connect(pd, timeout=START_S) as db:
                db.put(b"k", b"v", idempotent=True)
        yield from outputs(pd)
        for name, address in (("pd", pd), ("server", status)):
            direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            try:
                page = direct.open(f"http://{address}/metrics")
            except urllib.error.HTTPError as error:
                page = error
            with page:
                for metric, kind in re.findall(r"# TYPE (\S+) (\S+)", page.read().decode()):
                    yield f"metric of {name} {metric}", [kind]
            for line in (directory / f"{name}.routes").read_text().splitlines():
                if not re.search(r"^HEAD|\.(js|css|svg)$", line):
                    yield f"route of {name} " + re.sub(r"\{\w+\}", "{}", line), []


def surface():
    yield from python_names()
    yield from flags("command flaredb", cli)
    yield from settings("setting of server ", StoreSettings)
    yield from settings("setting of pd ", PdSettings)
    with tempfile.TemporaryDirectory() as directory:
        yield from served(Path(directory))


def documented(found):
    """Without the names and optional arguments that no user page of this FlareDB's checkout has.

    A word counts wherever it stands, so this errs towards keeping. The outputs of commands are kept whole.
    """
    root = Path(flaredb.__file__).parents[2]
    text = "\n".join(file.read_text() for pattern in USER_DOCS for file in root.glob(pattern))
    words = {*re.findall(r"\w+", text), *re.findall(r"[\w-]+", text), *"".join(MODULES).split(".")}

    def is_shown(name):
        kind, *parts = name.removesuffix(" *").split()
        if kind == "route":
            return re.search(re.escape(parts[-1].removeprefix("/pd/api/v1")).replace(r"\{\}", r"[^/\s]+"), text)
        named = {"python": parts[0].split("."), "command": parts, "setting": parts[-1].split("."), "metric": parts[-1:]}
        return all(word in words or PROTOCOLS.fullmatch(word) for word in named.get(kind, ()))

    for name, items in found:
        if name.startswith(("python", "command")) and name.endswith(" *"):
            items = [item for item in items if not item.endswith("=") or item[:-1].split()[0] in words]
        if is_shown(name):
            yield name, items


if __name__ == "__main__":
    found = documented(surface()) if "--documented" in sys.argv else surface()
    lines = [f"{json.dumps(name)}: {json.dumps(items)}" for name, items in sorted(dict(found).items())]
    print("{\n" + ",\n".join(lines) + "\n}")
