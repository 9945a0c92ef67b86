import pytest


@pytest.fixture
def shop(tmp_path):
    """The path of a database that does not exist yet."""
    return tmp_path.resolve() / "shop"
