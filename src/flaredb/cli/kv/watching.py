"""``flaredb kv watch``."""

import json
import sys
from typing import TYPE_CHECKING, Any

import click

from flaredb.cli.kv.calls import Bounds, CliCall, data_command, range_options
from flaredb.cli.notation import in_file, json_key, key_cell
from flaredb.cli.output import chosen, tsv_line
from flaredb.cli.terminal import echo
from flaredb.model.notation import shown

if TYPE_CHECKING:
    from flaredb.client.core.watching import Event


@data_command("watch")
@range_options
@click.option("--after", metavar="REVISION", help="resume where an earlier watch of the same range ended")
@click.option("--old-values", is_flag=True, help="also print the value before each change")
@click.option("--limit", type=click.IntRange(min=1), metavar="N", help="end after N changes")
async def watch(call: CliCall, bounds: Bounds, after: str | None, old_values: bool, limit: int | None) -> None:
    """Print the changes of a range as they happen, until Ctrl-C; without options, of all keys.

    Each change is printed once. Changes of the database come in commit order; those of raw data are in order only for
    each key. At the end, standard error shows a revision. Pass it to --after to resume, by default within 10 minutes.
    """
    if call.cf not in (None, "default"):
        raise click.UsageError("only the column family default can be watched: leave --cf out")
    form = chosen(call.session.form)
    is_json = form in ("json", "jsonl")
    if call.is_in_transaction:
        raise click.UsageError("a transaction cannot do this command: commit it or roll it back")
    watched: Any = await call.db.watch(**bounds, after=after, old_values=old_values, timeout=call.timeout_s)
    count = 0
    try:
        async for event in watched:
            call.session.met(event.key)
            echo(_json_line(event, old_values) if is_json else _line(event, old_values, form))
            count += 1
            if count == limit:
                break
    finally:
        sys.stdout.flush()
        echo(f"flaredb: to go on from here: --after {watched.revision}", err=True)
        if call.uses_database:
            watched.close()


def _kind(event: Event) -> str:
    if event.value is not None:
        return "put"
    return "expired" if event.expired else "deleted"


def _line(event: Event, old_values: bool, form: str) -> str:
    cells = [_kind(event), key_cell(form, event.key), "" if event.value is None else shown(event.value)]
    if old_values:
        cells.append("" if event.old_value is None else shown(event.old_value))
    return tsv_line(cells).rstrip("\t")


def _json_line(event: Event, old_values: bool) -> str:
    fields: dict[str, object] = {"event": _kind(event), **json_key(event.key), **_value_fields("value", event.value)}
    if old_values:
        fields |= _value_fields("old_value", event.old_value)
    if commit_ts := getattr(event, "commit_ts", 0):
        fields["commit_ts"] = commit_ts
    return json.dumps({**fields, "revision": event.revision}, ensure_ascii=False)


def _value_fields(name: str, value: bytes | None) -> dict[str, str | None]:
    if value is None:
        return {name: None, f"{name}_hex": None}
    return {name: in_file(value), f"{name}_hex": value.hex()}
