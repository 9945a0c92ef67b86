"""``flaredb status`` approves only the restarts that a simulated cluster survives, and known bugs are found."""

from dataclasses import replace

import pytest

from flaredb.server.pd.pages import facts as facts_page
from flaredb.server.peers import identify
from flaredb.server.roll_call import addresses, leader, plan, service
from flaredb.sim.options import draw_plans
from flaredb.sim.scenarios.restart_gate import FAULTS, LAYOUTS, RestartGate
from flaredb.sim.world import Violation
from flaredb.status import gather, promise
from flaredb.status.facts import Reach
from flaredb.wire.http2 import Status
from flaredb.wire.roll_call import Report
from tests.marks import nightly_after

pytestmark = pytest.mark.thorough

ENCODED, CHECK_HEALTH = facts_page.encoded_regions, gather.check_health
UNSERVED, FALSE_ALARM = "a client is not served", "flaredb status (still )?fails"
OVERLOOKED = f"{UNSERVED}|flaredb status overlooks"
FAILURE_OF, CALL, MEMBER_TARGETS = addresses.failure_of, leader.RollCaller.call, plan.member_targets


async def nothing_fails(*_):
    return None


def refusal_passes(target, error):
    return None if error.code is Status.UNIMPLEMENTED or error.is_denied else FAILURE_OF(target, error)


async def refusal_reports(caller, **options):
    outcomes = await CALL(caller, **options)
    return [at if at.failure or at.report else at._replace(report=Report(has_proof=True)) for at in outcomes]


def by_own_view(pd):
    facts = CHECK_HEALTH(pd)[0]
    stores = (replace(at, reach=Reach.GONE) if at.address in facts.untried_addresses else at for at in facts.stores)
    return facts, gather.judge(replace(facts, stores=tuple(stores)))


NO_WITNESS = (service, "try_address", nothing_fails)
REFUSALS_PASS = (
    (addresses, "failure_of", refusal_passes),
    (leader, "failure_of", refusal_passes),
    (leader.RollCaller, "call", refusal_reports),
)
BUGS = {
    "a cut between followers is discarded": (
        "store_cut",
        UNSERVED,
        NO_WITNESS,
        (promise, "_store_cuts", lambda *_: {}),
    ),
    "members do not report their links": ("member_cut", UNSERVED, NO_WITNESS, (promise, "_member_cuts", lambda _: {})),
    "any answer at an address counts": ("client_address", OVERLOOKED, (addresses, "_compare", lambda *_: None)),
    "a refusal counts for a store": ("foreign_server", OVERLOOKED, *REFUSALS_PASS),
    "a refusal counts for a member": ("member_address", OVERLOOKED, *REFUSALS_PASS),
    "only a member's first URL is tried": (
        "member_address",
        OVERLOOKED,
        (leader, "member_targets", lambda *given: MEMBER_TARGETS(*given)[:1]),
        ("flaredb.server.pd.node.member_targets", lambda *given: MEMBER_TARGETS(*given)[:1]),
    ),
    "probes are small": ("large_packets", UNSERVED, (addresses, "PADDING", b""), (identify, "PADDING", bytes(64))),
    "readiness is skipped": (
        "lag",
        UNSERVED,
        (facts_page, "encoded_regions", lambda records, lacking, _, named: ENCODED(records, lacking, {}, named)),
    ),
    "two members are enough": ("removed_member", UNSERVED, (promise, "lacks_third_member", lambda _: False)),
    "a refused connection means a dead store": (
        "freeze",
        FALSE_ALARM,
        ("flaredb.sim.scenarios.restart_gate.RECOVERY_SECONDS", 5),
        ("flaredb.sim.scenarios.restart_gate.check_health", by_own_view),
    ),
    "a brief lag counts": ("freeze", FALSE_ALARM, (gather, "POLLS_MAX", 1)),
}
"""The fault that shows each bug, the violation, and the patches."""


def run_seeds(seeds, fault):
    for seed in seeds:
        RestartGate(seed, layout=LAYOUTS[0], fault=fault).run()


@pytest.mark.parametrize("fault", FAULTS)
def test_the_promise_holds(fault):
    run_seeds(range(1), fault)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(40))
def test_it_holds_in_all_layouts(seed):
    RestartGate(seed).run()


@pytest.mark.parametrize("bug", nightly_after(2, BUGS))
def test_a_known_bug_is_found(bug, monkeypatch):
    fault, told, *patches = BUGS[bug]
    for patch in patches:
        monkeypatch.setattr(*patch)
    with pytest.raises(Violation, match=told):
        run_seeds(range(12), fault)


def test_ordinary_seeds_have_it():
    assert sum(draw_plans(seed).restart_gate for seed in range(5_000, 5_100)) > 5
