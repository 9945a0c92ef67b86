"""Writes docs/reference/ from the code: python scripts/gen_references.py [--check].

Griffe reads the Python API, click formats the commands' help, and metrics are read from their definitions.
"""

import ast
import gc
import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

import click
import griffe

from flaredb.cli.main import cli

ROOT = Path(__file__).resolve().parents[1]
NOTICE = "<!-- Made by scripts/gen_references.py: change the code and run `make docs`. -->"
MODULES = ["", ".codecs", ".tuples", ".recipes", ".testing"]
MODULES += [".integrations.asgi", ".integrations.django", ".integrations.opentelemetry"]
FIRST = ["open", "Database", "Transaction", "Snapshot", "Table", "View", "connect", "Client"]
"""A method that several classes have is described under the first of them."""

RETURNED = [
    "_sync.database.watch.DatabaseWatch",
    "client.core.txn.events.CommitEvent",
    "client.core.txn.events.Committed",
    "_sync.raw.watch.SyncWatch",
    "client.core.watching.Event",
]
"""Classes that calls return, and that no public module exports."""

RETURNED_TWINS = {
    "client.database.aio_watch.DatabaseWatch": "_sync.database.watch.DatabaseWatch",
    "client.raw.aio_watch.AsyncWatch": "_sync.raw.watch.SyncWatch",
    "client.raw.aio_typed.AsyncTypedClient": "_sync.raw.typed.TypedClient",
}
VARIANTS = {
    "TypedClient": "a [View](#flaredbview)",
    "TypedDatabase": "a [View](#flaredbview)",
    "MemoryClient": "a [Client](#flaredbclient)",
    "MemoryDatabase": "a [Database](#flaredbdatabase)",
    "AsyncMemoryClient": "a Client [for asyncio](#asyncio)",
    "AsyncMemoryDatabase": "a Database [for asyncio](#asyncio)",
}
"""Subclasses that are listed with only the members that they add."""

MADE_BY_CALLS = re.compile(
    r"View|TypedClient|(Typed)?(Database|Transaction|Snapshot)|Table(Reads|Writes)?|Index(Writes)?|\w+Watch|Job"
    r"|(Typed|Commit)?Event|(Typed)?Committed"
)
"""Classes whose constructors are internal."""

TYPED = {
    "View": ("Database", "append|close|compare_and_swap|delete_range|get_and_.*|increment|ping|tables?|view"),
    "TypedTransaction": ("Transaction", "unchecked"),
    "TypedSnapshot": ("Snapshot", ""),
    "TypedWatch": ("_sync.database.watch.DatabaseWatch", "next_transaction"),
    "TypedEvent": ("client.core.txn.events.CommitEvent", "commit_ts|expires_at"),
    "TypedCommitted": ("client.core.txn.events.Committed", ""),
}
"""Classes that add a codec to another one, and a pattern of the members that differ in more than their types."""

INTERFACES = {
    "FlareDBCache": ("Django's cache API", "__init__|clear|get_or_set|incr|set_many"),
    "Session": ("a dict", "accessed|clear|mark_.*|modified|was_cleared"),
}
"""Classes with an interface that is documented elsewhere, and a pattern of the members that need more words."""

COMMON_ARGUMENTS = [
    ("timeout|ttl", r"(Timeout|(float \| timedelta|Ttl) \| None)", "seconds or a `timedelta`"),
    ("start|end|prefix|start_at|start_after", r"(Buffer|K) \| None", "a key: `Buffer`, or `K` in a view"),
    ("cf|after", r"str \| None", "`str`"),
    ("limit|version", r"int \| None", "`int`"),
    ("isolation", r"Isolation \| None", '`"serializable"` or `"snapshot"`'),
    ("startswith", r"str \| bytes \| None", "`str` or `bytes`"),
    ("txn", r"Txn \| None", "a transaction of the database, or of one of its views"),
    ("idempotent", r"bool \| None", "`bool`"),
]
"""Optional arguments whose type is given once: patterns of their names and of that type, and its description."""

SHARED_BY_MIN = 4
"""An option that this many commands have is described once."""

PROTOCOLS = re.compile(r"__(init|a?enter|a?iter|(get|set|del)item|contains|call|len)__")
METRICS = {"Every process": "observe/prometheus.py", "Stores": "store/metrics.py", "PD": "pd/pages/metrics.py"}
METRIC_NAME = re.compile(r"(flaredb|tikv|pd|process|service|etcd)_\w+")

Member = griffe.Object | griffe.Alias
Listed = dict[tuple[str, ...], str]
"""The class under which a method's text was first shown."""


def python_api() -> Iterator[str]:
    yield "# Python API"
    yield (
        "See also [the guide](../transactions.md), [the client](client.md) and [errors](errors.md). "
        "A method that several classes share is described once, and [asyncio](#asyncio) lists only what differs. "
        "A method with several signatures is overloaded: its result depends on its arguments. "
        "A view's `**raw` stands for `cf` and `idempotent`."
    )
    yield "An argument that is shown without a type has that of its default. If the default is `None`, the type is:"
    rows = [f"| {_names(names.split('|'))} | {meaning} |" for names, _, meaning in COMMON_ARGUMENTS]
    yield "\n".join(["| argument | type |", "|---|---|", *rows])
    package = griffe.load("flaredb", search_paths=[ROOT / "src"], allow_inspection=False)
    listed: Listed = {}
    for name in MODULES:
        module = package[name[1:]] if name else package
        yield f"## {module.path}"
        yield from (text.partition("\n\n")[0] for text in _docstring(module))
        for item in sorted(_exported(module), key=lambda item: [*FIRST, item.name].index(item.name)):
            yield f"### {item.path}"
            yield from _class(item, item.path, listed) if item.is_class else _member(item)
    yield "## Returned objects"
    for kind in (package[name] for name in RETURNED):
        yield f"### {kind.name}"
        yield from _class(kind, kind.name, listed)
    yield from _asyncio(package)


def _asyncio(package: Member) -> Iterator[str]:
    yield "## asyncio"
    yield (
        "`flaredb.aio` and `flaredb.recipes.aio` have the functions and classes above, with the same arguments. Await "
        "the methods, and the properties that read the database, and use `async with` and `async for`. `open` and "
        "`connect` return at once. The table lists the methods that do too, such as those that give an iterator or a "
        "context manager, and what each class lacks or adds compared with the synchronous one."
    )
    twins = [
        (item.path, item, package[item.path.removeprefix("flaredb.").replace("aio.", "")])
        for module in ("aio", "recipes.aio")
        for item in _exported(package[module])
        if item.is_class
    ]
    for name, twin in RETURNED_TWINS.items():
        twins.append((name.rpartition(".")[2], package[name], package[twin]))
    titles: dict[str, list[str]] = {}
    for title, kind, twin in twins:
        ours, theirs = (
            {re.sub(r"^__a", "__", name) for name in _public(each) if name != "__init__"} for each in (kind, twin)
        )
        at_once = [name for name, item in _public(kind).items() if name[0] != "_" and _returns_at_once(item)]
        cells = [_names(at_once), _names(theirs - ours), _names(ours - theirs)]
        if any(cells):
            titles.setdefault(" | ".join(cells), []).append(title)
    rows = [f"| {_names(names)} | {cells} |" for cells, names in titles.items()]
    yield "\n".join(["| class | not awaited | lacks | adds |", "|---|---|---|---|", *rows])


def _returns_at_once(item: Member) -> bool:
    target = _target(item)
    if not isinstance(target, griffe.Function):
        return False
    return "async" not in target.labels and not re.match("Awaitable|Coroutine", str(target.returns))


def _exported(module: Member) -> Iterator[Member]:
    for name, item in module.members.items():
        if module.exports:
            is_exported = name in module.exports
        elif isinstance(item, griffe.Alias):
            is_exported = module.path == "flaredb" and item.target_path.startswith(
                ("flaredb.client.", "flaredb._sync.")
            )
        else:
            is_exported = not name.startswith("_") and (item.is_class or item.is_function)
        if is_exported:
            yield item


def _class(kind: Member, title: str, listed: Listed) -> Iterator[str]:
    """What an earlier class has too is named with a link, and shown again only as far as it differs."""
    yield from _docstring(kind)
    if kind.name == "ClientOptions":
        yield "[The settings](configuration.md#the-python-client) list its fields, in the order of its arguments."
        return
    members = _public(kind)
    if kind.name in VARIANTS:
        yield f"It is {VARIANTS[kind.name]}, with these additions:"
        members = {name: item for name, item in members.items() if name in kind.members}
    if kind.name in INTERFACES:
        interface, described = INTERFACES[kind.name]
        yield f"As in {interface}: {_names(name for name in members if not re.fullmatch(described, name))}."
        members = {name: item for name, item in members.items() if re.fullmatch(described, name)}
    if kind.name in TYPED:
        path, described = TYPED[kind.name]
        same = {
            name
            for name in members.keys() & _public(kind.package[path])
            if not re.fullmatch(described, name) and tuple(_member(members[name])) not in listed
        }
        link = _link(path.rpartition(".")[2] if "." in path else f"flaredb.{path}")
        yield f"As in {link}, with keys of type K and values of type V: {_names(same)}."
        members = {name: item for name, item in members.items() if name not in same}
    shared: dict[str, list[str]] = {}
    own: list[str] = []
    for name, item in members.items():
        parts = tuple(_member(item))
        if name == "__init__" and "dataclass" in kind.labels and kind.name not in ("Codec", "Each"):
            continue  # a result, whose constructor only repeats its fields
        is_call = isinstance(_target(item), griffe.Function) and name != "__init__"
        first = listed.setdefault(parts, title) if is_call or (parts[1:] and name != "__init__") else title
        if first != title:
            shared.setdefault(first, []).append(name)
        elif is_call and parts[1:] and (first := listed.setdefault((name, *parts[1:]), title)) != title:
            own += [parts[0], f"> As in {_link(first)}."]
        else:
            own += parts
    yield from (f"As in {_link(first)}: {_names(names)}." for first, names in shared.items())
    yield from own


def _public(kind: Member) -> dict[str, Member]:
    members = sorted(kind.all_members.items(), key=lambda pair: (pair[0] != "__init__", pair[0][0] == "_", pair[0]))
    return {
        name: item
        for name, item in members
        if (PROTOCOLS.fullmatch(name) or not name.startswith("_"))
        and not (name == "__init__" and MADE_BY_CALLS.fullmatch(kind.name))
        and not any(text.startswith("Internal:") for text in _docstring(item))
    }


def _member(item: Member) -> Iterator[str]:
    target = _target(item)
    if isinstance(target, griffe.Function):
        signatures = [_without_common_types(each.signature(return_type=True)) for each in target.overloads or [target]]
        rests = [re.sub(r"^\w+\((?:(?:self|cls)\b(?:: \w+\[.*?\])?(?:, )?)?", "(", each) for each in signatures]
    else:
        rests = [f": {target.annotation}" if isinstance(target, griffe.Attribute) and target.annotation else ""]
    name = "async " * ("async" in target.labels) + f"**`{item.name}`**"
    yield "<br>\n".join(name + (f"`{rest}`" if rest else "") for rest in rests)
    yield from (re.sub(r"(?m)^", "> ", text).replace("> \n", ">\n") for text in _docstring(item))


def _without_common_types(signature: str) -> str:
    for names, kind, _ in COMMON_ARGUMENTS:
        signature = re.sub(rf"\b({names}): {kind} = None", r"\1=None", signature)
    signature = re.sub(r": (?:bool|int|str|None) = (?=True|False|None|\d|')", "=", signature)
    return signature.replace("**raw: Unpack[RawOptions]", "**raw")


def _target(item: Member) -> griffe.Object:
    return item.final_target if isinstance(item, griffe.Alias) else item


def _link(title: str) -> str:
    return f"[{title.rpartition('.')[2]}](#{title.replace('.', '').lower()})"


def _names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(names, key=lambda name: (name[0] == "_", name)))


def _docstring(item: Member) -> Iterator[str]:
    if item.docstring:
        yield item.docstring.value.replace("``", "`").replace("::\n", ":\n")


def commands() -> Iterator[str]:
    yield "# Commands"
    yield "This is what `--help` or `-h` says about each command. [The command line](cli.md) has examples."
    root = click.Context(cli, info_name="flaredb", terminal_width=110, **cli.context_settings)
    contexts = dict(_contexts(root, "flaredb"))
    shared: dict[str, str] = {}
    counts = Counter(row for each in contexts.values() for row in _options(each))
    for (option, meaning), count in counts.most_common():
        if count >= SHARED_BY_MIN:
            shared.setdefault(option, meaning)
    yield "## Shared options"
    yield "These are described only here. Each command below names those that it takes."
    formatter = root.make_formatter()
    formatter.write_dl([row for row in counts if row in shared.items()])
    yield f"```text\n{formatter.getvalue()}```"
    brief = {context: row for context in contexts.values() if (row := _brief(context, shared))}
    for path, context in contexts.items():
        if context not in brief:
            rows = [row for below, row in brief.items() if below.parent is context]
            yield f"{'###' if path.count(' ') > 1 else '##'} {path}"
            yield f"```text\n{_help(context, shared, rows)}```"


def _contexts(context: click.Context, path: str) -> Iterator[tuple[str, click.Context]]:
    yield path, context
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            if command is not None and not command.hidden:
                below = click.Context(command, context, name, **command.context_settings)
                yield from _contexts(below, f"{path} {name}")


def _options(context: click.Context) -> list[tuple[str, str]]:
    options = [each for each in context.command.params if isinstance(each, click.Option)]
    return [row for option in options if (row := option.get_help_record(context))]


def _brief(context: click.Context, shared: dict[str, str]) -> tuple[str, str] | None:
    """A row for the list of its group, if a subcommand has one paragraph of help and no options of its own."""
    command, options, text = context.command, _options(context), (context.command.help or "").strip()
    if isinstance(command, click.Group) or context.parent is context.find_root() or command.epilog:
        return None
    if "\n\n" in text or any(row not in shared.items() for row in options):
        return None
    flags = [f"[{_short_name(option, shared)}]" for option, _ in options]
    return " ".join([str(context.info_name), *command.collect_usage_pieces(context)[1:], *flags]), text


def _help(context: click.Context, shared: dict[str, str], brief: list[tuple[str, str]]) -> str:
    """A group lists only its ``brief`` commands, because the others follow under their own headings."""
    command, formatter, options = context.command, context.make_formatter(), _options(context)
    command.format_usage(context, formatter)
    command.format_help_text(context, formatter)
    if own := [row for row in options if row not in shared.items()]:
        with formatter.section("Options"):
            formatter.write_dl(own)
    if names := [_short_name(row[0], shared) for row in options if row not in own]:
        formatter.write(f"\nShared options: {', '.join(names)}\n")
    if brief:
        with formatter.section("Commands without a section below"):
            formatter.write_dl(brief, col_max=4)
    if command is cli:
        cli.format_commands(context, formatter)
    command.format_epilog(context, formatter)
    return formatter.getvalue()


def _short_name(option: str, shared: Iterable[str]) -> str:
    """The first long flag of an option; all of it, if another shared option has that flag too."""
    flags = {each: re.findall(r"--[\w-]+", each)[0] for each in shared}
    return str(flags[option]) if list(flags.values()).count(flags[option]) == 1 else option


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
