"""Opens the data directory of a stopped store."""

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from flaredb.engine.base import CF_META, Engine, EngineError
from flaredb.engine.rocks import open_rocks
from flaredb.engine.rocks_salvage import SalvageReader, open_salvage
from flaredb.model.errors import FlareDBError
from flaredb.model.keys import STORE_IDENT_KEY
from flaredb.server.data_format import check_format
from flaredb.store.replicas.bootstrap import read_store_ident
from flaredb.wire.records import StateCorrupted

_NO_ENGINE = "is not the data directory of a store: give its storage.data-dir"
_NO_STORE = "holds no store; PD's directory contains no user data"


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
        raise click.UsageError(f"{directory} {_NO_ENGINE}")
    try:
        check_format(directory)
        engine = open_rocks(directory)
        try:
            if read_store_ident(engine) is None:
                raise click.UsageError(f"{directory} {_NO_STORE}")
            yield engine
        finally:
            engine.close()
    except (EngineError, StateCorrupted) as error:
        raise DiskError(str(error), error.exit_status) from error


@contextlib.contextmanager
def read_store(directory: Path, scratch: Path | None = None) -> Iterator[SalvageReader]:
    """Like ``open_store``, but it changes no file, and reads on after damage."""
    if not any(directory.glob("OPTIONS-*")) and not (directory / "CURRENT").exists():
        raise click.UsageError(f"{directory} {_NO_ENGINE}")
    try:
        with contextlib.suppress(StateCorrupted):
            check_format(directory)
        with open_salvage(directory, scratch) as reader:
            if reader.get(CF_META, STORE_IDENT_KEY) is None and not (reader.gaps or reader.damage):
                raise click.UsageError(f"{directory} {_NO_STORE}")
            yield reader
    except (EngineError, StateCorrupted) as error:
        raise DiskError(str(error), error.exit_status) from error
