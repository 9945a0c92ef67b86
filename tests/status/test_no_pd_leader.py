"""What the tools say if PD has lost its majority."""

from flaredb.cli.doctor import examine
from flaredb.model.pd_errors import NO_LEADER
from flaredb.status.pd_http import PdRefused
from flaredb.status.poller import Poller
from tests.status.cluster_facts import CannedPd


class Leaderless(CannedPd):
    asked = 0

    def get(self, path):
        self.asked += 1
        raise PdRefused(503, NO_LEADER)


def test_the_verdict_names_the_next_step_after_one_request():
    pd = Leaderless()
    assert "flaredb pd recover" in Poller(pd).poll().verdict.sentence
    assert pd.asked == 1


def test_the_doctor_does_not_blame_the_address(monkeypatch):
    monkeypatch.setattr(examine, "Pd", lambda _urls: Leaderless())
    [found] = [finding for finding in examine.examine(None, None, "") if finding.check == "pd"]
    assert "flaredb pd recover" in found.fix
