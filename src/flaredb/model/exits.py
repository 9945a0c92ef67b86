"""Exit statuses of server processes that end by themselves (docs/reference/errors.md says what to do about each)."""

from typing import Final

EXIT_STATE_CORRUPT: Final = 65
"""Stored data is damaged, or missing."""

EXIT_INVARIANT_BROKEN: Final = 70
"""A bug."""

EXIT_ENGINE_FAILED: Final = 74
"""The disk is full, or refused a read, a write or a sync."""

REMOVED_FILE: Final = "REMOVED"
"""A store or member of PD leaves this file in its data directory if it cannot start because it was removed."""


def exit_status_of(error: BaseException) -> int:
    """Exit status for an error: ``exit_status`` of its class, else that of a failed disk (OSError) or of a bug."""
    default = EXIT_ENGINE_FAILED if isinstance(error, OSError) else EXIT_INVARIANT_BROKEN
    return int(getattr(error, "exit_status", default))
