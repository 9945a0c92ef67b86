"""Runs a server and reports a broken data directory in one line instead of a traceback."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from flaredb.cli.exits import EXIT_FAILURE
from flaredb.model.errors import FlareDBError
from flaredb.model.exits import REMOVED_FILE


class CannotServe(FlareDBError):
    """A server cannot use its data directory, or cannot go on using it."""

    def __init__(self, message: str, exit_status: int) -> None:
        super().__init__(message)
        self.exit_status = exit_status


def serve[Settings](
    run: Callable[[Settings], int], settings: Settings, data_dir: str, advice: Callable[[int, str], str]
) -> int:
    """Run a server with its data in ``data_dir`` and return its exit status.

    ``advice`` says what to do after a given exit status and reason.

    Errors: CannotServe for a directory that cannot be opened, whose disk fails or whose state is corrupt.
    """
    from flaredb.engine.base import EngineCorrupted, EngineError, EngineFailed
    from flaredb.model.pd_errors import MemberRemoved, PdStoreTombstone
    from flaredb.wire.records import StateCorrupted

    mark = Path(data_dir, REMOVED_FILE)
    with suppress(OSError):
        mark.unlink()
    try:
        return run(settings)
    except (PdStoreTombstone, MemberRemoved) as error:
        from flaredb.server.store.damaged_directory import read_health

        with suppress(OSError):
            # PD refuses a store that is too old in the same way. A later start replaces a damaged store.
            is_removed = isinstance(error, MemberRemoved) or "was removed" in str(error)
            if is_removed and not read_health(data_dir).damage:
                mark.write_text(f"{error}\n", encoding="utf-8")
        raise
    except StateCorrupted as error:
        where = "" if data_dir in str(error) else f"{data_dir}: "
        message, status = f"{where}stored data is damaged: {error}", error.exit_status
    except (EngineCorrupted, EngineFailed) as error:
        message, status = " ".join(str(error).split()), error.exit_status
    except EngineError as error:
        raise CannotServe(" ".join(str(error).split()), EXIT_FAILURE) from error
    raise CannotServe(f"{message}. {advice(status, message)}", status)
