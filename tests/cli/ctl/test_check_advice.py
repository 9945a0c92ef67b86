"""What ``ctl check`` advises for a cluster."""

import pytest

from flaredb.cli.ctl.check import DAMAGED, SOUND, UNCHECKED, Finding, _advice
from flaredb.cli.grammar import Session


@pytest.mark.parametrize(
    ("members", "words"),
    [
        ([SOUND], "keep all"),
        ([DAMAGED, SOUND, SOUND], "replace"),
        ([DAMAGED], "pd backup"),
        ([DAMAGED, SOUND, UNCHECKED], "pd backup"),
    ],
)
def test_a_member_of_pd_is_replaced_only_beside_a_sound_majority(members, words):
    findings = [Finding("store 1", DAMAGED, ""), *(Finding(f"PD {n}", each, "") for n, each in enumerate(members))]
    advice = _advice(Session(), findings)
    assert words in advice
    assert ("replace" in advice) == (words == "replace")
