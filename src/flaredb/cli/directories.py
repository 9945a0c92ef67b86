"""The database directories that a command has opened. They stay open until it ends."""

from flaredb.client.directory.use import Directory, wait

_opened: dict[str, Directory] = {}
advice: set[str] = set()
"""What to tell the user if the command fails."""


def served(path: str, create: bool = False) -> Directory:
    """The directory, with its servers running. Errors: ConfigError, ConnectionError."""
    if path not in _opened:
        _opened[path] = Directory(path, create=create)
    directory = _opened[path]
    wait(directory.starting())
    if directory.cluster and not directory.locks.has_servers():
        advice.add(directory.advice)
    return directory


def close_all() -> None:
    """Close them, and wait for servers that no other process needs to end."""
    while _opened:
        wait(_opened.popitem()[1].closing())
