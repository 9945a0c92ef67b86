"""The simulator's history has both timestamps of a transaction that commits in its second attempt."""

import asyncio

from flaredb.client.core.txn.commit import stages
from flaredb.errors import ConflictError
from flaredb.sim.checks.history import Outcome
from flaredb.sim.checks.snapshot_isolation import Transaction, Version, violations
from flaredb.sim.workloads.transactions import TxnClient, _all_versions
from tests.promises.rig import Rig


def test_a_commit_in_a_second_attempt_is_no_violation(monkeypatch):
    real = stages.try_conditional

    def overtaken(*_arguments):
        monkeypatch.setattr(stages, "try_conditional", real)
        error = ConflictError("overtaken", key=b"k")
        error._is_overtaken = True
        raise error

    def work(_record, operations):
        yield from operations.get(b"k")
        yield from operations.put(b"k", b"1")

    async def test(rig):
        monkeypatch.setattr(stages, "try_conditional", overtaken)
        TxnClient(rig.cluster, "t").run(work, False, lambda: None)
        await asyncio.sleep(2)
        (record,) = rig.cluster.transactions
        assert record.outcome is Outcome.DONE
        assert list(violations([record], _all_versions(rig.cluster))) == []
        assert 0 < record.first_ts < record.start_ts

    Rig().run(test)


def test_what_a_second_attempt_has_seen_is_judged_by_the_first():
    rival = Transaction("r", 2, 1, 2, Outcome.DONE, 3, [], {b"k": b"1"})
    retried = Transaction("t", 4, 3, 4, Outcome.DONE, 5, [], {b"k": b"2"}, first_ts=1)
    lost_update, stale_start = violations([rival, retried], {b"k": [Version(3, 2, b"1"), Version(5, 4, b"2")]})
    assert "without having seen it" in lost_update
    assert "began after 2" in stale_start
