"""The soak of the sample service, in miniature, and what it counts as a failure."""

import logging

import pytest

from flaredb.errors import ConflictError
from tests.chaos import needs, service_soak

pytest.importorskip("fastapi")
service_load = pytest.importorskip("tests.chaos.service_load")


@pytest.mark.process
@pytest.mark.thorough
def test_the_service_goes_on_through_faults(tmp_path):
    if reason := needs.lacks(["linux"]):
        pytest.skip(reason)
    assert not service_soak.soak(tmp_path, seconds=25, rate=10)


def test_only_steady_growth_counts():
    memory = {
        "leaks": [50 + second / 60 for second in range(3600)],
        "fills a cache": [50 + min(second, 900) / 10 for second in range(3600)],
        "flushes a buffer": [50 + second % 600 / 10 for second in range(3600)],
    }
    assert service_soak.grown(memory) == ["leaks"]


def test_a_foreign_exception_counts_even_if_it_is_only_logged():
    findings = service_load.Findings()
    for error in (ConflictError("lost"), IndexError("past the end")):
        findings.handle(logging.makeLogRecord({"exc_info": (type(error), error, None)}))
    found = {"foreign": findings.foreign, "statuses": {}, "acknowledged": 1, "orders": 1, "packed": 1}
    assert service_soak.problems_of(found) == ["1 times: IndexError: past the end\n"]
