"""A database in memory."""

from __future__ import annotations

import pytest

from flaredb.testing import MemoryDatabase


@pytest.fixture
def db():
    with MemoryDatabase() as db:
        yield db
