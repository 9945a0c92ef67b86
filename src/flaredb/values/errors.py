"""The refusal of a value that would not read back equal."""


class ChangedError(ValueError):
    """A value would not read back with the same meaning."""


def loss_at(path: str) -> ChangedError:
    """The error for a field. It does not show the value, which may be a secret."""
    where = f" of {path.removeprefix('.')}" if path else ""
    return ChangedError(f"it reads back with another value{where}, whose data would be lost")
