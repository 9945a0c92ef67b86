"""A client that leaves timestamps to leaders, on real processes."""

import os
from collections import Counter

import pytest

import flaredb
from flaredb.client.core.txn.commit import conditional
from flaredb.client.core.txn.shared import server_features, spare_timestamps
from flaredb.local.waiting import wait_until
from flaredb.testing import Cluster
from tests.patience import HANG_S

pytestmark = [pytest.mark.process, pytest.mark.thorough]


@pytest.fixture
def answers(monkeypatch):
    """Counts the responses to writes that leave their timestamps, by whether they have committed."""
    counted, send = Counter(), conditional._send

    def counting(core, txn, command, *rest):
        answer = yield from send(core, txn, command, *rest)
        counted[bool(answer.one_pc_commit_ts)] += command.takes_timestamp
        return answer

    monkeypatch.setattr(conditional, "_send", counting)
    monkeypatch.setattr(spare_timestamps, "BUSY_MS", 10_000)
    monkeypatch.setattr(server_features, "PROBE_AGAIN_MS", 50)
    return counted


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_does_not_repeat_the_requests_of_its_parent(answers) -> None:
    with Cluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        assert wait_until(lambda: db.increment(b"n") and answers[True], HANG_S)
        before = db.increment(b"n")
        if not (child := os.fork()):
            try:
                db.increment(b"n")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert db.increment(b"n") == before + 2
