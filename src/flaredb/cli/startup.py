"""Prepares the process of a command or server.

A short command imports much, works for a moment and ends. Garbage collection during the imports and at the end would
take a fifth of its time, so it is switched off there.
"""

import contextlib
import gc
import os
import signal
import sys
import warnings
from collections.abc import Callable, Iterator
from typing import Any

_is_own_process = False


def begin_process() -> None:
    """Prepare a process that runs one command and then ends. Not for tests or programs that call the command."""
    global _is_own_process
    _is_own_process = True
    _open_standard_streams()


def redirect_backup_warning(show: Callable[[str], None]) -> None:
    """Hand the warning of client/directory/backup_warning.py to ``show``, in place of Python's format for programs."""
    usual = warnings.showwarning

    def show_warning(message: Warning | str, category: type[Warning], filename: str, *rest: Any, **named: Any) -> None:
        if filename == "flaredb":
            show(str(message))
        else:
            usual(message, category, filename, *rest, **named)

    if _is_own_process:
        warnings.showwarning = show_warning


def begin_server() -> None:
    """Prepare a server process: only its user can read its files, and closing the terminal does not end it.

    Until an event loop handles SIGINT, the signal ends the process at once. A KeyboardInterrupt would be lost if it
    were raised in a destructor or callback.
    """
    keep_files_private()
    if not _is_own_process:
        return
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)


def keep_files_private() -> None:
    """Create files with mode 0600 and directories with mode 0700 from now on."""
    if _is_own_process:
        os.umask(0o077)


closed_streams: set[str] = set()
"""Standard streams that were closed when the process began: stdin, stdout, stderr."""


def _open_standard_streams() -> None:
    """Open /dev/null for standard streams that are closed, as some init scripts leave them.

    Otherwise the next files or sockets would get their numbers, and output to a standard stream would go there.
    """
    for number, name, mode in ((0, "stdin", "r"), (1, "stdout", "w"), (2, "stderr", "w")):
        try:
            os.fstat(number)
        except OSError:
            closed_streams.add(name)
            opened = os.open(os.devnull, os.O_RDWR)
            os.dup2(opened, number)
            if opened != number:
                os.close(opened)
            setattr(sys, name, open(number, mode, closefd=False))  # noqa: SIM115 - for as long as the process runs


def end_process() -> None:
    """Prepare for the end of the process: skip the last garbage collection."""
    if _is_own_process:
        gc.freeze()


@contextlib.contextmanager
def loading() -> Iterator[None]:
    """Context for imports without garbage collection: modules stay loaded to the end."""
    if not _is_own_process:
        yield
        return
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
