"""Turns errors into one line on standard error and an exit status, for single commands and for those of the shell."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import click

from flaredb.cli.exits import EXIT_FAILURE, EXIT_USAGE
from flaredb.cli.terminal import echo
from flaredb.model.errors import ConfigError, FlareDBError, replace_timeout_advice
from flaredb.model.pythons import BINDING, explain_missing_binding

EXIT_INTERRUPTED = 130


def guarded(run: Callable[[], Any], place: str = "") -> int:
    """Run a command and return its exit status. ``place``, such as "line 3: ", is put before an error message."""
    try:
        return run() or 0
    except click.ClickException as error:
        return _complain(place + _usage_message(error), EXIT_USAGE)
    except FlareDBError as error:
        usual = EXIT_USAGE if isinstance(error, ConfigError) else EXIT_FAILURE
        return _complain(place + replace_timeout_advice(str(error)), getattr(error, "exit_status", usual))
    except ModuleNotFoundError as error:
        if error.name != BINDING:
            raise
        return _complain(place + explain_missing_binding("this command"), EXIT_USAGE)
    except OSError as error:
        return _complain(f"{place}{error.filename or 'the system'}: {error.strerror or error}", EXIT_FAILURE)
    except KeyboardInterrupt, click.Abort:
        return EXIT_INTERRUPTED


def with_timeout_option(error: Exception) -> str:
    """The message of an error, with --timeout where the client advises its argument ``timeout=``."""
    return replace_timeout_advice(str(error), "--timeout")


@contextlib.contextmanager
def naming_timeout_option() -> Iterator[None]:
    """Let errors advise --timeout. For commands without that option, :func:`guarded` leaves the advice out."""
    try:
        yield
    except FlareDBError as error:
        if (text := with_timeout_option(error)) != str(error):
            error.args = (text,)
        raise


def _usage_message(error: click.ClickException) -> str:
    message = " ".join(error.format_message().split()).rstrip(".")
    if isinstance(error, click.UsageError) and error.ctx is not None:
        path = error.ctx.command_path.strip()
        return f"{message}; see {path} --help" if path else f"{message}; see help"
    return message


def _complain(message: str, status: int) -> int:
    echo(f"flaredb: {message}", err=True)
    return status
