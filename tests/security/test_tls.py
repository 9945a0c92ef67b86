"""The certificates of a process: read again when they change, and refused with a reason."""

import logging
import shutil
from pathlib import Path

import pytest

from flaredb.model.errors import ConfigError
from flaredb.security.certificates import create_ca, create_node
from flaredb.security.tls import Tls, TlsFiles


@pytest.fixture
def files(tmp_path: Path) -> TlsFiles:
    create_ca(tmp_path)
    create_node(tmp_path, ["h1"])
    return TlsFiles(*(str(tmp_path / name) for name in ("ca.crt", "node.crt", "node.key")))


def test_new_files_are_taken_and_bad_ones_are_not(files: TlsFiles, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    tls = Tls(files)
    first, pem = tls.server_context(), tls.pem()
    assert tls.server_context() is first
    Path(files.key).write_text("half a key")
    assert tls.server_context() is first
    assert tls.server_context() is first
    assert len(caplog.records) == 1
    assert "the former ones stay" in caplog.text
    create_node(Path(files.ca).parent, ["h1"], overwrite=True)
    assert tls.server_context() is not first
    assert tls.pem() != pem
    Path(files.cert).unlink()
    tls.server_context()
    assert "node.crt" in caplog.records[-1].getMessage()


def test_refusals_name_the_file(files: TlsFiles, tmp_path: Path) -> None:
    other = tmp_path / "other"
    create_ca(other)
    create_node(other, ["h1"])
    with pytest.raises(ConfigError, match="the key does not belong to the certificate"):
        Tls(TlsFiles(files.ca, files.cert, str(other / "node.key"))).check()
    with pytest.raises(ConfigError, match=r"missing cannot be read .*: No such file"):
        Tls(TlsFiles(str(tmp_path / "missing"), files.cert, files.key)).check()
    with pytest.raises(ConfigError, match="give both, or neither"):
        Tls(TlsFiles(files.ca, files.cert, "")).check()
    shutil.copy(files.key, other / "ca.crt")
    with pytest.raises(ConfigError, match=r"ca.crt cannot be read as certificates of a CA"):
        Tls(TlsFiles(str(other / "ca.crt"), files.cert, files.key)).check()


def test_without_files_there_is_no_tls() -> None:
    assert not Tls()
    assert Tls().client_context() is None
