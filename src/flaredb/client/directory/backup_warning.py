"""Tells a program that the backups of its directory fail: nobody may ever run ``flaredb status`` there."""

import os
import warnings
from pathlib import Path

from flaredb.client.directory import layout

TEXT_BYTES_MAX = 4096

_warned: dict[Path, object] = {}


def warn_of_backups(directory: Path) -> None:
    """Give the servers' warning, if they have one: once for each process and directory."""
    try:
        handle = os.open(directory / layout.BACKUP_TROUBLE, os.O_RDONLY)
        try:
            text = os.read(handle, TEXT_BYTES_MAX).decode(errors="replace")
        finally:
            os.close(handle)
    except OSError as error:
        if error.errno is None:  # from a signal handler
            raise
        return
    warning = RuntimeWarning(f"the backups of {directory} need attention. {text}")
    if text and _warned.setdefault(directory, warning) is warning:
        try:
            warnings.warn_explicit(warning, RuntimeWarning, "flaredb", 0)
        except RuntimeWarning:  # a filter has made it an error, but the call that happens to find it is not at fault
            warnings.showwarning(warning, RuntimeWarning, "flaredb", 0)
