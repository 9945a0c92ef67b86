import gc

import pytest

from tests.tidy.sources import calls, parsed


@pytest.fixture(scope="package", autouse=True)
def forget_syntax_trees():
    """They are millions of objects, which every garbage collection would visit."""
    gc.disable()
    yield
    parsed.cache_clear()
    calls.cache_clear()
    gc.enable()
