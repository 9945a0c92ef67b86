"""What happens to a value that does not read back equal."""

import sys
import warnings


class ConversionWarning(RuntimeWarning):
    """A value was written, but its declared type converts or computes a part of it, such as a tuple in a list field.

    Pass the value as it will be read, or declare the type that it has.
    """


class ChangedError(ValueError):
    """A write would lose the data of a field."""


def loss_at(path: str) -> ChangedError:
    """The error for a field. It does not show the value, which may be a secret."""
    where = f" of {path.removeprefix('.')}" if path else ""
    return ChangedError(f"it reads back with another value{where}, whose data would be lost")


def warn_caller(text: str, category: type[Warning]) -> None:
    """Warn at the line of the program that has called FlareDB."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None and frame.f_globals.get("__name__", "").startswith("flaredb."):
        frame, level = frame.f_back, level + 1
    warnings.warn(text, category, level)
