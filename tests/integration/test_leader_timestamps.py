"""A client that leaves timestamps to leaders keeps running while they change between 0.9 and this release."""

from __future__ import annotations

import os
from collections import Counter
from pathlib import Path

import pytest

import flaredb
from flaredb.client.core.txn.commit import conditional
from flaredb.client.core.txn.shared import server_features, spare_timestamps
from flaredb.local.waiting import wait_until
from flaredb.model.features import Feature
from flaredb.testing import Cluster as SimpleCluster
from tests.integration.test_upgrade import RELEASES, Cluster, environment_of, restart_store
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
    monkeypatch.setitem(server_features.RETRY_MS, Feature.LEADER_TIMESTAMPS, 50)
    return counted


def test_beside_a_store_of_0_9_and_after_going_back(tmp_path: Path, answers) -> None:
    former, cluster, made = environment_of(RELEASES["0.9.0"], tmp_path), Cluster(tmp_path, 1), 0
    for child in (cluster.pd, cluster.store(1).child):
        child.environment = former

    def count_once() -> Counter:
        """A commit that is too early would show in the snapshot before it."""
        nonlocal made
        before = other.new_id()
        assert db.increment(b"n") == (made := made + 1)
        with other.snapshot(at=before) as past:
            assert int(past.get(b"n") or 0) == made - 1
        return answers

    with cluster, flaredb.open(cluster.pd_address, timeout=HANG_S) as db, flaredb.open(cluster.pd_address) as other:
        for environment in (former, {}, former):
            if made:
                restart_store(cluster, 1, environment, by_snapshot=False)
            answers.clear()
            assert wait_until(lambda: count_once()[not environment] >= 5, HANG_S)  # noqa: B023
            assert not (environment and answers[True])


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_does_not_repeat_the_requests_of_its_parent(answers) -> None:
    with SimpleCluster(1) as cluster, flaredb.open(cluster.url, timeout=HANG_S) as db:
        assert wait_until(lambda: db.increment(b"n") and answers[True], HANG_S)
        before = db.increment(b"n")
        if not (child := os.fork()):
            try:
                db.increment(b"n")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        assert db.increment(b"n") == before + 2
