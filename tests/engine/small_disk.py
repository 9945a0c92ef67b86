"""A small disk for tests without privileges: the sizes are faked, and follow the files of a directory."""

import os
from contextlib import suppress
from types import SimpleNamespace


class SmallDisk:
    def __init__(self, monkeypatch, directory, capacity_bytes):
        self.directory, self.capacity_bytes = directory, capacity_bytes
        self.foreign_bytes = 0
        monkeypatch.setattr(os, "statvfs", self._statvfs)

    @property
    def used_bytes(self):
        total = 0
        for path in self.directory.rglob("*"):
            with suppress(FileNotFoundError):
                total += path.stat().st_size if path.is_file() else 0
        return total

    @property
    def free_bytes(self):
        """Negative if a real disk would have failed."""
        return self.capacity_bytes - self.foreign_bytes - self.used_bytes

    def fill(self, left_bytes=0):
        self.foreign_bytes += self.free_bytes - left_bytes

    def _statvfs(self, _path):
        free = max(self.free_bytes, 0)
        return SimpleNamespace(f_frsize=1, f_blocks=self.capacity_bytes, f_bfree=free, f_bavail=free)
