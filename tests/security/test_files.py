"""A file that replaces another is open to no more users, also while it is written."""

import os
import struct
from pathlib import Path

import pytest

from flaredb.security.files import ACL, replacing


def modes(folder):
    return [path.stat().st_mode & 0o777 for path in folder.iterdir()]


@pytest.mark.parametrize("mode", [0o600, 0o400, 0o640, 0o666])
def test_the_mode_is_kept_throughout(mode, tmp_path):
    (path := tmp_path / "dump").touch()
    path.chmod(mode)
    with replacing(path) as file:
        assert modes(tmp_path) == [mode, mode]
        file.write("new")
    assert (modes(tmp_path), path.read_text()) == ([mode], "new")


def test_a_failure_leaves_the_former_file(tmp_path):
    (path := tmp_path / "dump").write_text("old")
    with pytest.raises(ZeroDivisionError), replacing(path) as file:
        file.write(str(1 / 0))
    assert [each.read_text() for each in tmp_path.iterdir()] == ["old"]


def test_only_a_regular_file_is_replaced(tmp_path):
    """Otherwise root could replace /dev/null, and the reader of a pipe would wait for ever."""
    os.mkfifo(pipe := tmp_path / "pipe")
    (link := tmp_path / "link").symlink_to(pipe)
    with (tmp_path / "redirected").open("w") as output:
        for path in (pipe, link, tmp_path, Path(f"/dev/fd/{output.fileno()}")):
            with pytest.raises(OSError, match="regular file"), replacing(path):
                pass
    assert pipe.is_fifo()
    assert link.is_symlink()


def test_another_group_gets_no_rights(tmp_path, monkeypatch):
    def refuse(*_arguments):
        raise PermissionError

    (path := tmp_path / "dump").touch()
    path.chmod(0o640)
    monkeypatch.setattr(os, "fchown", refuse)
    with replacing(path):
        pass
    assert modes(tmp_path) == [0o600]


def test_an_access_list_is_kept(tmp_path):
    nobody = 0xFFFFFFFF
    entries = [(1, 6, nobody), (2, 4, 4242), (4, 0, nobody), (16, 4, nobody), (32, 0, nobody)]
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)
    (path := tmp_path / "dump").touch()
    try:
        os.setxattr(path, ACL, acl)
    except AttributeError, OSError:
        pytest.skip("this file system has no access lists")
    with replacing(path):
        pass
    assert os.getxattr(path, ACL) == acl
