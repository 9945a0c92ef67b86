import pytest

from .rig import running


@pytest.fixture(scope="package")
def rig(tmp_path_factory):
    """One region. "a" may write a/ and read shared/, "b" may write b/ and shared/."""
    with running(tmp_path_factory.mktemp("cluster")) as rig:
        rig.rights("grant", "a", "--prefix", "a/", "--write")
        rig.rights("grant", "a", "--prefix", "shared/")
        rig.rights("grant", "b", "--prefix", "b/", "--prefix", "shared/", "--write")
        rig.rights("enable")
        yield rig
