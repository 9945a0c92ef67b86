"""What an application with a grant uses to see whether the cluster serves."""

import json

import pytest

from flaredb.errors import RequestRefusedError
from tests.cli.rig import run

pytestmark = pytest.mark.process


@pytest.mark.parametrize("kind", ["raw", "db"])
def test_ping(rig, kind):
    client = getattr(rig, kind)("a")
    assert client.ping() > 0
    assert client.view("a/", "json").ping() > 0
    with pytest.raises(RequestRefusedError, match="may not read key b/"):
        client.view("b/").ping()


def test_doctor_names_the_right_that_it_lacks(rig):
    found = json.loads(run("doctor", "--pd", rig.url("a"), "-o", "json").out)["findings"]
    assert ["operator's certificate" in each["fix"] for each in found if each["check"] == "pd"] == [True]
