"""What is added to PD's explanation."""

from flaredb.status.why import lost_majority
from tests.status.cluster_facts import region

REGION = region(5, 1, 2, 3)


def test_a_region_whose_majority_does_not_answer_cannot_serve() -> None:
    assert lost_majority(REGION, {1, 2, 9}) == (
        "Region 5 has no majority and cannot serve: stores 1 and 2 do not answer. To fix it, start stores 1 and 2 "
        "again with the data directories they had, and delete none of them."
    )
    assert lost_majority(REGION, {1, 9}) == ""
