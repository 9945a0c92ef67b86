"""Writes the reference of settings and errors from the code: python scripts/gen_docs.py [--check]."""

import ast
import inspect
import re
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import fields
from pathlib import Path
from types import ModuleType
from typing import Any

import msgspec

from flaredb.client.core import backoff
from flaredb.client.core import errors as client_errors
from flaredb.client.core.limits import ClientOptions
from flaredb.model import errors, units
from flaredb.model.outcomes import Cause
from flaredb.model.sections import Section, allowed, toml_key
from flaredb.recipes.errors import LeaseLostError
from flaredb.server.settings import profiles, settings
from flaredb.wire.errors import MEMBERS

DOCS = Path(__file__).resolve().parents[1] / "docs" / "reference"
_PLAIN_TYPE = re.compile(r"^(true or false$|a (string|list of strings|duration|size|(whole )?number)( of| that is)?)")
_OBVIOUS_LIMIT = re.compile(r"not empty|at least 1(ms|B)?|at most (1000000000|2147483647|10000d|4096PiB)")


def table(head: Sequence[str], rows: Iterator[Sequence[str]]) -> str:
    """A Markdown table; bars within cells are escaped."""
    lines = [head, ["---"] * len(head), *rows]
    return "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |\n" for line in lines) + "\n"


def notes_of(kind: type) -> dict[str, str]:
    """The docstrings below the attributes of a class and its bases, by attribute."""
    notes: dict[str, str] = {}
    for base in kind.__bases__:
        if issubclass(base, Section) and base is not Section:
            notes |= notes_of(base)
    body = ast.parse(inspect.getsource(kind)).body[0]
    assert isinstance(body, ast.ClassDef)
    for field, below in zip(body.body, body.body[1:], strict=False):
        if isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name) and isinstance(below, ast.Expr):
            assert isinstance(below.value, ast.Constant)
            notes[field.target.id] = one_line(str(below.value.value))
    return notes


def one_line(text: str | None) -> str:
    """A docstring as one line of Markdown."""
    return re.sub(r"``([^`]*)``", r"`\1`", " ".join((text or "").split()))


def first_paragraph(kind: type) -> str:
    """The first paragraph of a class's docstring, as one line."""
    return one_line(inspect.cleandoc(kind.__doc__ or "").split("\n\n")[0])


def shown(name: str, value: Any) -> str:
    """A default as it is written in the file."""
    if name.endswith("_ms"):
        return f'`"{units.format_duration(value)}"`'
    if name.endswith("_bytes"):
        return f'`"{units.format_size(value)}"`'
    if isinstance(value, bool):
        return f"`{str(value).lower()}`"
    if isinstance(value, tuple):
        return "`[" + ", ".join(f'"{item}"' for item in value) + "]`"
    return f'`"{value}"`' if isinstance(value, str) else f"`{value}`"


def meaning(info: msgspec.structs.FieldInfo, note: str) -> str:
    """A setting's docstring, and the values that it allows if its default does not show them."""
    limits = _PLAIN_TYPE.sub("", allowed(info.name, info.type)).strip()
    limits = " and ".join(limit for limit in limits.split(" and ") if not _OBVIOUS_LIMIT.fullmatch(limit))
    return f"{note} Allowed: {limits}." if note and limits else note


def sections_of(kind: type[Section], path: str = "") -> Iterator[tuple[str, type[Section]]]:
    """A section and each below it, with their names in the file."""
    yield path, kind
    for info in msgspec.structs.fields(kind):
        if is_section(info.type):
            yield from sections_of(info.type, f"{path}.{toml_key(info.name)}" if path else toml_key(info.name))


def setting_rows(kind: type[Section]) -> list[Sequence[str]]:
    """The settings of one section."""
    notes = notes_of(kind)
    return [
        (f"`{toml_key(info.name)}`", shown(info.name, default_of(info)), meaning(info, notes.get(info.name, "")))
        for info in msgspec.structs.fields(kind)
        if not is_section(info.type)
    ]


def shared_rows() -> dict[str, list[Sequence[str]]]:
    """The settings that are the same for a store and for PD, by section."""
    of_pd = {path: setting_rows(kind) for path, kind in sections_of(settings.PdSettings)}
    return {
        path: [row for row in setting_rows(kind) if row in of_pd.get(path, ())]
        for path, kind in sections_of(settings.StoreSettings)
        if path
    }


def setting_tables(root: type[Section], listed: Mapping[str, list[Sequence[str]]]) -> Iterator[str]:
    """A heading, an introduction and a table for each section. Rows that are ``listed`` already are left out."""
    for path, kind in sections_of(root):
        rows = [row for row in setting_rows(kind) if row not in listed.get(path, ())]
        if not rows:
            continue
        yield f"### {f'[{path}]' if path else 'Above all sections'}\n\n"
        _, _, about = first_paragraph(kind).partition(": ")
        if about and path and not listed.get(path):
            yield about[0].upper() + about[1:] + "\n\n"
        yield table(("key", "default", "meaning"), iter(rows))


def default_of(info: msgspec.structs.FieldInfo) -> Any:
    """The default of a field, made if it has to be."""
    return info.default if info.default_factory is msgspec.NODEFAULT else info.default_factory()


def is_section(kind: Any) -> bool:
    """True if a field is a section of its own."""
    return isinstance(kind, type) and issubclass(kind, Section)


def profile_rows() -> Iterator[Sequence[str]]:
    """The values that each profile sets, a row for each section."""
    for name, tables in profiles.PROFILES.items():
        for section, values in tables.items():
            yield f"`{name}`", f"`[{section}]`", ", ".join(f"`{key}` {value}" for key, value in values.items())


def configuration() -> str:
    """docs/reference/configuration.md."""
    return CONFIGURATION.format(
        store="".join(setting_tables(settings.StoreSettings, {})),
        profiles=table(("profile", "section", "values"), profile_rows()),
        pd="".join(setting_tables(settings.PdSettings, shared_rows())),
        client=table(("option", "default", "meaning"), client_rows()),
    )


def client_rows() -> Iterator[Sequence[str]]:
    """Every option of a client."""
    notes = notes_of(ClientOptions)
    for field in fields(ClientOptions):
        yield f"`{field.name}`", f"`{field.default!r}`", notes[field.name]


def public_classes[E](module: ModuleType, root: type[E]) -> list[type[E]]:
    """The classes that a module defines below ``root``, in the order of the file."""
    found = [kind for kind in vars(module).values() if isinstance(kind, type) and issubclass(kind, root)]
    return [kind for kind in found if kind.__module__ == module.__name__ and kind is not root]


def yes(flag: bool) -> str:
    """A flag as a cell."""
    return "yes" if flag else "no"


def base_name(kind: type) -> str:
    """A base class of an error. Some of ours have the names of Python's own."""
    return f"Python's `{kind.__name__}`" if kind.__module__ == "builtins" else f"`{kind.__name__}`"


def client_error_rows() -> Iterator[Sequence[str]]:
    """What the client raises."""
    for kind in public_classes(client_errors, client_errors.ClientError):
        whole = one_line(inspect.cleandoc(kind.__doc__ or ""))
        yield (
            f"`{kind.__name__}`",
            ", ".join(map(base_name, kind.__bases__)),
            yes(kind.retryable),
            yes(kind.undetermined),
            whole,
        )


def region_error_rows() -> Iterator[Sequence[str]]:
    """What stores answer in `region_error`."""
    for kind in public_classes(errors, errors.RegionError):
        yield f"`{kind.__name__}`", f"`{MEMBERS[kind][0] or 'message'}`", yes(kind.retryable), first_paragraph(kind)


def cause_rows() -> Iterator[Sequence[str]]:
    """What the client does about each cause. Causes with the same treatment share a row."""
    causes: dict[tuple[str, str], list[str]] = {}
    for cause in Cause:
        rule = backoff.RULES[cause]
        wait = f"{rule.wait_ms_min} to {rule.wait_ms_max} ms" if rule.wait_ms_max else ""
        if rule.first_is_free:
            wait = f"none at first, then {wait}"
        where = "no retry: the call fails" if rule.ends else rule.where.value
        if cause in (Cause.PD_UNREACHABLE, Cause.PD_ABSENT, Cause.REGION_UNKNOWN):
            where = "PD again"
        if cause is Cause.ANSWER_LOST:
            where += ", or the same if its store says that it is behind"
        if rule.unknown:
            where += "; but a raw write raises `UndeterminedError`, unless it is idempotent"
        causes.setdefault((where, wait), []).append(f"{cause.value}")
    for (where, wait), names in causes.items():
        yield ", ".join(names), where, wait


def error_reference() -> str:
    """docs/reference/errors.md."""
    return ERRORS.format(
        client=table(("error", "subclass of", "retryable", "undetermined", "meaning"), client_error_rows()),
        region=table(("error", "field", "retryable unchanged", "meaning"), region_error_rows()),
        causes=table(("cause", "the next attempt goes to", "wait"), cause_rows()),
        lease_lost=first_paragraph(LeaseLostError),
        exits=table(("exit status", "meaning", "what to do"), iter(EXITS)),
    )


EXITS: tuple[Sequence[str], ...] = (
    ("0", "success, or a server was asked to stop", ""),
    (
        "1",
        "failure; from `flaredb status`, the cluster is degraded",
        "read the last line of standard error, or the status",
    ),
    (
        "2",
        "wrong usage, or a setting that cannot work; from `flaredb status`, also that the cluster is unavailable",
        "read the message; check settings with `flaredb config check FILE`",
    ),
    ("3", "a negative result: the key is missing or lacks the expected value, or a check has found a difference", ""),
    (
        "65",
        "data on the disk of a store or of PD is damaged or missing; the message names it",
        "keep the directory for inspection. Restart a store, and it [replaces itself](../recovery.md) if no region "
        "needs its data; otherwise start a new store on an empty directory. For PD, [replace the member]"
        "(pd.md#a-member-dies) if a majority is left, and otherwise [rebuild PD](pd.md#the-majority-is-lost)",
    ),
    ("70", "an internal check failed, which is a bug", "keep the log and the data directory, and report it"),
    (
        "74",
        "the storage engine failed: the disk is full, or reported an error",
        "free some space or repair the disk, and restart the process",
    ),
    ("128 + n", "killed by signal n", ""),
)

CONFIGURATION = """\
<!-- Made by scripts/gen_docs.py from the code: change the code's docstrings and run the script. -->

# Settings

This page lists every setting of a store and of PD. They are read from a TOML file (`flaredb server --config FILE`,
`flaredb pd --config FILE`). A flag overrides the file, the file overrides its profile, and the profile overrides the
default. [`flaredb config check`](cli.md#configuration-files) names unknown keys and values that are out of range, such
as 0 for most intervals. `GET /config` on a store's status address returns the settings in effect.

Keys have the same names as in TiKV and its PD where the meaning is the same. Remarks such as "TiKV: 1s" or "PD: 3s"
give the default there. A value has the type of its default. Write durations as strings such as `"10s"` or `"500ms"`,
and sizes such as `"8MiB"`. Lists contain strings.

## A store

{store}### Profiles

Choose a profile with `profile = "tikv"` or `--profile tikv`. `default` sets nothing.

{profiles}## PD

PD also takes the keys of a store's [`[security]`](#security), [`[log]`](#log) and [`[log.file]`](#logfile), except for
`ca-path`.

{pd}## The Python client

Pass these options as `flaredb.open(..., options=flaredb.ClientOptions(...))`; see [the client](client.md#connect).

{client}"""

ERRORS = """\
<!-- Made by scripts/gen_docs.py from the code: change the code's docstrings and run the script. -->

# Errors

## What the Python client raises

These errors can be imported from `flaredb` and from `flaredb.errors`.
All are subclasses of `ClientError`, and have these attributes:

| attribute | meaning |
| --- | --- |
| `retryable` | true if the same call, or the same transaction run again, can succeed later |
| `undetermined` | true if a write may have been applied, so that [retrying it is not safe]\
(../transactions.md#when-a-write-may-or-may-not-have-happened) |
| `key` | the key that the error is about, or `None` |
| `region_id` | the region that was asked last, or 0 |
| `history` | the failed attempts, such as `13x NotLeader 4.1 s` |

{client}`except ClientError` does not catch the following errors:

| error | raised when |
| --- | --- |
| `TypeError`, `ValueError` | An argument is invalid. Nothing was sent. |
| `RuntimeError` | The function of `run_transaction` \
[writes outside its transaction](transactions.md#writes-outside-the-transaction). Nothing was sent. |
| `flaredb.errors.ConfigError` | `open` or `connect` gets an address or option that cannot work, or a \
[directory that cannot hold a database](directory.md#if-something-happens-to-its-files). |
| `flaredb.errors.LeaseLostError` | {lease_lost} |

If the servers of a directory cannot start, `open` raises `ConnectionError`.

A transaction with writes that is neither committed nor rolled back gives a `ResourceWarning` when Python frees it.

## What stores answer

A store returns a *region error* if a request has reached the wrong replica, or came at a bad moment. The Python client
handles most of them itself; you see their names in `error.history` and in logs. A region error means that the request
was **not** applied, and will not be. The exceptions are `UndeterminedResult`, and `StaleCommand` for a transactional
command. Each error has a message, and most also set a field of `errorpb.Error`.

{region}An invalid request gets a message in the response's `error` field instead. A call that FlareDB does not
implement gets the gRPC status UNIMPLEMENTED. A request that is meant for another cluster gets INVALID_ARGUMENT from a
store, and FAILED_PRECONDITION from PD.

## What the Python client does about it

The client retries until the call's deadline, which covers all attempts. The wait between attempts doubles from the
first figure up to the second, and is shortened at random by up to half, so that clients do not retry in step. The
table includes errors that only TiKV returns.

{causes}## How processes end

{exits}"""

PAGES: dict[str, Callable[[], str]] = {"configuration.md": configuration, "errors.md": error_reference}


def main() -> int:
    """Write the pages, or with --check say which are out of date."""
    if "--check" in sys.argv:
        stale = [name for name, made in PAGES.items() if (DOCS / name).read_text(encoding="utf-8") != made()]
        if stale:
            print(f"run scripts/gen_docs.py: out of date are {', '.join(stale)}")
        return int(bool(stale))
    for name, made in PAGES.items():
        (DOCS / name).write_text(made(), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
