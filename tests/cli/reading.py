"""Reads a file as `kv import` does, without a database."""

import io

from flaredb.cli.files.csv_source import CsvSource
from flaredb.cli.files.flaws import Notes
from flaredb.cli.files.json_source import JsonSource
from flaredb.cli.files.text import Reading
from flaredb.cli.kv.importing import _name_columns, objects_of, pairs_of


def entries_in(data, form, key=None, skip=0):
    source = (CsvSource if form == "csv" else JsonSource)(io.BytesIO(data), Reading(form, key=key, skip=skip), Notes())
    if form == "csv":
        _name_columns(source, key, ())
    return [
        entry
        for batch in source.batches(skip)
        for entry in (pairs_of(batch, False) if key is None else objects_of(batch, key, b""))
    ]


def pairs_in(data, form, key=None, skip=0):
    return [(entry.key, entry.value) for entry in entries_in(data, form, key, skip)]
