"""Writes docs/reference/ from the code: python scripts/gen_references.py [--check].

Griffe reads the Python API, click formats the commands' help, and metrics are read from their definitions.
"""

from __future__ import annotations

import ast
import gc
import re
import sys
from collections.abc import Iterator
from pathlib import Path

import click
import griffe

from flaredb.cli.main import cli

ROOT = Path(__file__).resolve().parents[1]
NOTICE = "<!-- Made by scripts/gen_references.py: change the code and run `make docs`. -->"
MODULES = ["", ".aio", ".codecs", ".tuples", ".recipes", ".testing"]
MODULES += [".integrations.asgi", ".integrations.django", ".integrations.opentelemetry"]
RETURNED = ["core.watching.Event", "sync_watch.SyncWatch", "aio_watch.AsyncWatch", "aio_typed.AsyncTypedClient"]
RETURNED += ["database.sync_watch.DatabaseWatch", "core.txn.events.CommitEvent", "core.txn.events.Committed"]
"""Classes in flaredb.client that calls return, and that no public module exports."""

PROTOCOLS = re.compile(r"__(init|a?enter|a?iter|(get|set|del)item|contains|call|len)__")
METRICS = {"Every process": "observe/prometheus.py", "Stores": "store/metrics.py", "PD": "pd/pages/metrics.py"}
METRIC_NAME = re.compile(r"(flaredb|tikv|pd|process|service|etcd)_\w+")

Member = griffe.Object | griffe.Alias


def python_api() -> Iterator[str]:
    yield "# Python API"
    yield "The guides are [the database](../transactions.md), [the client](../client.md) and [errors](../errors.md)."
    package = griffe.load("flaredb", search_paths=[ROOT / "src"], allow_inspection=False)
    for name in MODULES:
        module = package[name[1:]] if name else package
        yield f"## {module.path}"
        yield from (text.partition("\n\n")[0] for text in _docstring(module))
        for item in _exported(module):
            yield f"### {item.path}"
            yield from _class(item) if item.is_class else _member(item)
    yield "## Returned objects"
    for name in RETURNED:
        yield f"### {name.rpartition('.')[2]}"
        yield from _class(package[f"client.{name}"])


def _exported(module: Member) -> Iterator[Member]:
    for name, item in module.members.items():
        if module.exports:
            is_exported = name in module.exports
        elif isinstance(item, griffe.Alias):
            is_exported = module.path == "flaredb" and item.target_path.startswith("flaredb.client.")
        else:
            is_exported = not name.startswith("_") and (item.is_class or item.is_function)
        if is_exported:
            yield item


def _class(kind: Member) -> Iterator[str]:
    yield from _docstring(kind)
    is_variant = kind.name.endswith(("MemoryClient", "TypedClient", "TypedDatabase"))  # else as Client or View
    members = kind.members if is_variant else kind.all_members
    for name, item in sorted(members.items(), key=lambda pair: (pair[0] != "__init__", pair[0][0] == "_", pair[0])):
        if PROTOCOLS.fullmatch(name) or not name.startswith("_"):
            yield from _member(item)


def _member(item: Member) -> Iterator[str]:
    target = item.final_target if isinstance(item, griffe.Alias) else item
    if isinstance(target, griffe.Function):
        rest = re.sub(r"^\w+\((?:(?:self|cls)\b(?:, )?)?", "(", target.signature(return_type=True))
    else:
        rest = f": {target.annotation}" if isinstance(target, griffe.Attribute) and target.annotation else ""
    yield "async " * ("async" in target.labels) + f"**`{item.name}`**" + (f"`{rest}`" if rest else "")
    yield from (re.sub(r"(?m)^", "> ", text).replace("> \n", ">\n") for text in _docstring(item))


def _docstring(item: Member) -> Iterator[str]:
    if item.docstring:
        yield item.docstring.value.replace("``", "`").replace("::\n", ":\n")


def commands() -> Iterator[str]:
    yield "# Commands"
    yield "The `--help` of every command. [The guide](../cli.md) has examples."
    yield from _help(click.Context(cli, info_name="flaredb", terminal_width=110, **cli.context_settings), "flaredb")


def _help(context: click.Context, path: str) -> Iterator[str]:
    yield f"{'###' if path.count(' ') > 1 else '##'} {path}"
    yield f"```text\n{context.get_help()}\n```"
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            if command is not None and not command.hidden:
                yield from _help(click.Context(command, context, name, **command.context_settings), f"{path} {name}")


def metrics() -> Iterator[str]:
    yield "# Metrics"
    yield (
        "`GET /metrics` on a store's status address and on PD's client URL returns these for Prometheus "
        "([setup](../deploy.md#monitoring)). Names are TiKV's where the meaning is the same. A metric without samples "
        "is left out, and only PD's leader exports those about the cluster."
    )
    for title, path in METRICS.items():
        tree = ast.parse((ROOT / "src" / "flaredb" / "server" / path).read_text(encoding="utf-8"))
        yield f"## {title}"
        yield "\n".join(["| metric | type | labels | meaning |", "|---|---|---|---|", *sorted(_metric_rows(tree))])


def _metric_rows(tree: ast.Module) -> Iterator[str]:
    """A metric is a tuple (name, type, help, samples), or a call that makes one (server/observe/prometheus.py)."""
    for node in ast.walk(tree):
        if not isinstance(node, ast.Call | ast.Tuple):
            continue
        parts = node.elts if isinstance(node, ast.Tuple) else [*node.args, *(each.value for each in node.keywords)]
        texts = [part.value for part in parts if isinstance(part, ast.Constant) and isinstance(part.value, str)]
        if not texts or not METRIC_NAME.fullmatch(texts[0]):
            continue
        if isinstance(node, ast.Tuple):
            (name, kind, meaning), labels = texts, _sample_labels(tree, parts[-1])
        elif (maker := ast.unparse(node.func)) == "plain":
            (name, kind, meaning), labels = texts, []
        elif maker == "plain_histogram":
            (name, meaning), kind, labels = texts, "histogram", []
        else:
            (name, meaning), kind, labels = texts[:2], maker, texts[2:] or ["type"]
        yield f"| `{name}` | {kind} | {', '.join(labels)} | {meaning} |"


def _sample_labels(tree: ast.Module, samples: ast.expr) -> list[str]:
    """The labels of the first (labels, value) in ``samples``, or in the variable or function that it names."""
    names = {node.id for node in ast.walk(samples) if isinstance(node, ast.Name)}
    sources: list[ast.AST] = [samples]
    for node in ast.walk(tree):
        match node:
            case ast.FunctionDef(name) | ast.Assign([ast.Name(name)]) | ast.AnnAssign(ast.Name(name)) if name in names:
                sources.append(node)
    for node in (node for source in sources for node in ast.walk(source)):
        match node:
            case ast.Tuple([ast.Dict(keys), _]):
                return [ast.literal_eval(key) for key in keys if key]
    raise SystemExit(f"cannot find the labels of {ast.unparse(samples)}")


def main() -> int:
    """Write the pages, or with --check fail if one is out of date."""
    gc.disable()  # Griffe's objects live until the end
    for name, parts in {"python": python_api, "commands": commands, "metrics": metrics}.items():
        page, text = ROOT / "docs" / "reference" / f"{name}.md", "\n\n".join([NOTICE, *parts()]) + "\n"
        if "--check" not in sys.argv:
            page.write_text(text, encoding="utf-8")
        elif page.read_text(encoding="utf-8") != text:
            print(f"{page.relative_to(ROOT)} is out of date: run `make docs`")
            return 1
    return 0


if __name__ == "__main__":
    status = main()
    gc.freeze()  # else Python collects them all before it exits
    sys.exit(status)
