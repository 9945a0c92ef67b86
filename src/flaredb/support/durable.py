"""Lets changes to the names in a directory survive a power cut."""

import os


def sync_directory(path: str | os.PathLike[str]) -> None:
    """Make the entries of a directory durable. Errors: OSError."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
