"""Log lines with fields. server/observe/logs.py formats them."""

import logging
from typing import Any


def log_event(logger: logging.Logger, level: int, message: str, **fields: Any) -> None:
    """Log one line. ``message`` is a constant text, so that people can search for it; details are fields."""
    if logger.isEnabledFor(level):
        logger.log(level, "%s", message, extra={"fields": fields}, stacklevel=2)
