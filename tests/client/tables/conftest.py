"""A database in memory."""

import pytest

from flaredb.testing import MemoryDatabase


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        yield db
