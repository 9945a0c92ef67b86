"""Drawn programs keep the promises of overload control, and find the faults that would break them."""

import pytest

from flaredb.client.core.txn.shared.txn_core import TxnCore
from flaredb.model.observed_timeouts import ObservedTimeouts
from flaredb.rpc.kv import KvLinks
from flaredb.server.kv.pace import Pace
from flaredb.server.kv.shares import Share
from flaredb.sim.options import draw_plans
from flaredb.sim.scenarios.overload import OverloadRun
from flaredb.sim.world import Violation
from flaredb.store.txn.lock_queues import LockQueues
from tests.marks import nightly_after


def timeouts_renew_the_rule():
    """After any waiter has given up, those beyond a third of its wait are passed over."""
    timeouts = ObservedTimeouts()

    def note_rollback(queues, start_ts, now_ms):
        if waiter := queues._waiters.pop(start_ts, None):
            timeouts.note_limit(now_ms - waiter.since_ms, now_ms)

    def choose(queues, _key, queue, _all, now_ms):
        shortest_ms, patient_ms = timeouts.limits_ms(now_ms)
        ages = ((each, now_ms - queues._waiters[each.command.start_ts].since_ms) for each in queue)
        return next((each for each, age_ms in ages if not shortest_ms // 3 < age_ms < patient_ms), queue[-1])

    return [(LockQueues, "note_rollback", note_rollback), (LockQueues, "choose", choose)]


def a_lock_fills_its_limiter():
    seen, note = [], TxnCore.note_long_queue
    return [
        (TxnCore, "note_long_queue", lambda core, key: seen.append(key) or note(core, key)),
        (KvLinks, "delay_for_ms", lambda *_: 16 if seen else 0),
        ("flaredb.client.core.txn.admission.limiter.ConcurrencyLimiter._is_elsewhere", lambda *_: False),
    ]


def a_get_costs_a_whole_turn():
    """Kinds take turns call by call, and none is admitted while work that has begun makes the rounds long."""
    admits = Pace.admits
    return [
        (Share, "use", property(lambda share: share.calls)),
        (Pace, "admits", lambda pace, cost, _is_light: admits(pace, cost, False)),
    ]


def nothing_is_held_back():
    return [(TxnCore, "start_admitting", lambda _core: None)]


FAULTS = {
    timeouts_renew_the_rule: ("aftermath|without admission", 26),
    a_lock_fills_its_limiter: ("idle waiting", 46),
    a_get_costs_a_whole_turn: ("unfair shares", 5),
    nothing_is_held_back: ("goodput|unfair shares", 18),
}
"""What makes the patches, a part of the violation, and the seed at which the search begins."""

ONCE_BROKEN = (
    30,
    1011,
    1017,
    1106,
    1117,
    1237,
    1251,
    2000,
    1074,
    2017,
    3038,
    3046,
    4003,
    5050,
    5033,
    5074,
    4024,
    7210,
    8048,
    8062,
    8081,
    9044,
    9066,
    10059,
    10080,
)


def test_a_quarter_of_the_seeds_have_the_scenario():
    assert 70 <= sum(draw_plans(seed).overload for seed in range(400)) <= 130


@pytest.mark.thorough
@pytest.mark.parametrize("seed", nightly_after(11, (18, 24, 17, *ONCE_BROKEN, *range(100, 140))))
def test_a_program_keeps_the_promises(seed):
    OverloadRun(seed).run()


@pytest.mark.thorough
@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.__name__)
def test_a_fault_is_found(fault, monkeypatch):
    told, first_seed = FAULTS[fault]
    with pytest.raises(Violation, match=told):  # noqa: PT012
        for seed in range(first_seed, first_seed + 60):
            for patch in fault():
                monkeypatch.setattr(*patch)
            OverloadRun(seed).run()
            monkeypatch.undo()
