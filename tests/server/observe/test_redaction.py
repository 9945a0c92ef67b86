"""Keys and values of users in the log."""

import logging
from typing import Any

import pytest

from flaredb.server.observe.log_format import JsonFormatter, Redaction, TextFormatter
from flaredb.server.settings.settings import load_pd_settings, load_store_settings


@pytest.mark.parametrize(("redaction", "shown"), [("on", "?"), ("off", "b'secret'"), ("marker", "‹b'secret'›")])
def test_how_keys_are_shown(redaction: Redaction, shown: str) -> None:
    record = logging.LogRecord("flaredb", logging.INFO, "x.py", 1, "region split", None, None)
    record.fields = {"key": b"secret", "range": [b"secret"], "region_id": 7}
    for formatter in (TextFormatter(redaction), JsonFormatter(redaction)):
        line = formatter.format(record)
        assert ("secret" in line) == (redaction != "on")
        assert "7" in line
    assert shown in TextFormatter(redaction).format(record)


@pytest.mark.parametrize(("given", "redaction"), [({}, "on"), (False, "off"), (True, "on"), ("marker", "marker")])
def test_the_setting_has_tikvs_values(given: Any, redaction: str) -> None:
    flags = {"security": {"redact-info-log": given}} if given != {} else {}
    assert load_store_settings(None, flags).security.redaction == redaction
    assert load_pd_settings(None, flags).security.redaction == redaction
