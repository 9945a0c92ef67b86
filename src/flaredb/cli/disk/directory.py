"""Opens the data directory of a stopped store."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from flaredb.engine.base import Engine, EngineError
from flaredb.engine.rocks import open_rocks
from flaredb.model.errors import FlareDBError
from flaredb.server.data_format import check_format
from flaredb.store.replicas.bootstrap import read_store_ident
from flaredb.wire.records import StateCorrupted


class DiskError(FlareDBError):
    """The directory cannot be read or repaired; the text says why."""

    def __init__(self, message: str, exit_status: int) -> None:
        super().__init__(message)
        self.exit_status = exit_status


def directory_argument(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the argument DIR to a command."""
    kind = click.Path(exists=True, file_okay=False, path_type=Path)
    return click.argument("directory", metavar="DIR", type=kind)(function)


@contextlib.contextmanager
def open_store(directory: Path) -> Iterator[Engine]:
    """The engine of a stopped store. Errors: DiskError, also for errors of the engine in the body; UsageError."""
    if not (directory / "CURRENT").exists():
        raise click.UsageError(f"{directory} is not the data directory of a store: give its storage.data-dir")
    try:
        check_format(directory)
        engine = open_rocks(directory)
        try:
            if read_store_ident(engine) is None:
                raise click.UsageError(f"{directory} holds no store; PD's directory contains no user data")
            yield engine
        finally:
            engine.close()
    except (EngineError, StateCorrupted) as error:
        raise DiskError(str(error), error.exit_status) from error
