"""The warning that a program gets of its directory's backups."""

import warnings

import pytest

from flaredb.client.directory import layout
from flaredb.client.directory.backup_warning import warn_of_backups


@pytest.mark.parametrize(("action", "count"), [("always", 1), ("error", 1), ("ignore", 0)])
def test_it_comes_once_and_fails_no_call(tmp_path, action, count):
    with warnings.catch_warnings(record=True, action=action) as given:
        warn_of_backups(tmp_path)
        (tmp_path / layout.RUN).mkdir()
        for text in ("Do this.", "Do that."):
            (tmp_path / layout.BACKUP_TROUBLE).write_text(text)
            warn_of_backups(tmp_path)
    assert [str(each.message) for each in given] == [f"the backups of {tmp_path} need attention. Do this."] * count
