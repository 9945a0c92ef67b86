"""Stores that are fully busy beside idle cores."""

from types import SimpleNamespace

import pytest

from flaredb.cli.doctor.findings import Severity
from flaredb.cli.doctor.judge_cores import judge_cores


@pytest.mark.parametrize(
    ("loads", "idle", "cores", "severities"),
    [
        ([0.95], 6.5, 8, [Severity.WARNING]),
        ([0.95, 0.9], 5.5, 8, [Severity.WARNING]),
        ([0.4], 7.5, 8, []),
        ([0.95], 0.1, 8, []),
        ([0.9], 0.6, 1.5, []),
        ([0.95, 0.05], 1, 2, [Severity.OK]),
    ],
)
def test_more_stores_are_advised_only_where_they_would_get_a_core(loads, idle, cores, severities) -> None:
    cpus = [{"load": load, "idle_cores": idle, "used_cores": cores - idle, "cores_id": "a"} for load in loads]
    cpus += [None, {"load": 0.1, "idle_cores": 7, "used_cores": 1, "cores_id": "b"}]
    stores = [SimpleNamespace(id=at, address="a:1", raw={"status": {"cpu": cpu}}) for at, cpu in enumerate(cpus, 1)]
    assert [finding.severity for finding in judge_cores(stores)] == severities
