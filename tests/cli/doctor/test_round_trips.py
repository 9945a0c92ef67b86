"""What the doctor makes of the round trips in the stores' metrics."""

from flaredb.cli.doctor.findings import Finding, Severity
from flaredb.cli.doctor.round_trips import judge_round_trips
from flaredb.server.observe.prometheus import render_metrics
from flaredb.server.store.metrics import round_trip_metric
from flaredb.status.facts import ClusterFacts, StoreFacts

ONE_FAR = {1: {2: 0.4, 3: 80}, 2: {1: 0.5, 3: 82}, 3: {}}


def judged(measured_ms: dict, zone: str = "a", leader_zones: tuple[str, ...] = ()) -> list[Finding]:
    stores = tuple(StoreFacts(store_id, "", "Up", zone=zone) for store_id in measured_ms)
    pages = {store_id: render_metrics([round_trip_metric(own)]) for store_id, own in measured_ms.items()}
    return list(judge_round_trips(pages, ClusterFacts(stores, (), 3, leader_zones=leader_zones)))


def test_a_distant_store_calls_for_leader_zones_until_they_are_set() -> None:
    [finding] = judged(ONE_FAR)
    assert finding.severity is Severity.OK
    assert "82 ms (2 and 3), 80 ms (1 and 3), under 1 ms (1 and 2)" in finding.what
    assert "leader-zones" in finding.fix
    assert "store label" not in finding.fix
    assert "store label 1 zone=" in judged(ONE_FAR, zone="")[0].fix
    assert [each.fix for each in judged(ONE_FAR, leader_zones=("a",))] == [""]


def test_neither_a_busy_store_nor_a_removed_one_counts_as_distant() -> None:
    assert [each.fix for each in judged({1: {2: 90, 9: 200}, 2: {1: 1}})] == [""]


def test_stores_that_report_nothing_are_no_finding() -> None:
    assert judged({1: {}, 2: {}}) == []


def test_only_round_trips_clearly_beyond_the_envelope_are_a_warning_in_spite_of_leader_zones() -> None:
    assert len(judged({1: {2: 302}, 2: {}}, leader_zones=("a",))) == 1
    assert "up to 300 ms" in judged({1: {2: 450}, 2: {}}, leader_zones=("a",))[1].what
