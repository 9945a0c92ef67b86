"""Recipes in memory, with a clock that the test sets."""

import pytest

from flaredb.testing import MemoryClient, MemoryDatabase
from flaredb.testing.memory import MemoryStore


class Rig:
    """A client or database, and the clock by which its rows expire."""

    def __init__(self, kind):
        self.now_s = 1_000.0
        self.store = MemoryStore(lambda: self.now_s)
        self.db = kind(self.store)
        self.is_raw = kind is MemoryClient


@pytest.fixture(params=[MemoryClient, MemoryDatabase], ids=["raw", "database"])
def rig(request):
    rig = Rig(request.param)
    with rig.db:
        yield rig


@pytest.fixture
def shop():
    """A rig with a database."""
    rig = Rig(MemoryDatabase)
    with rig.db:
        yield rig
