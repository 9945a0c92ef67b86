"""The rights and limits of clients in a run with ``admission``. A client's host name stands for its certificate."""

import asyncio
from typing import TYPE_CHECKING

from flaredb.model.client_limits import CLIENT_LIMITS, ClientLimit, ClientLimits
from flaredb.model.errors import Denied
from flaredb.model.grants import RIGHTS, Grant, Rights
from flaredb.pd.cluster.messages import ChangeRuleSet
from flaredb.security.rights import Caller
from flaredb.server.listener_access import Security
from flaredb.server.rights.table import RightsTable
from flaredb.sim.system.threads import running_loop
from flaredb.sim.workloads.auditor import AUDITOR
from flaredb.sim.world import SECOND, Patch, Violation
from flaredb.wire.records import dump_record

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

GRANTS = {f"t{number}": Grant({b"k": True}) for number in range(16)} | {AUDITOR: Grant({b"k": False})}
"""The clients that transfer money, one that may only read their accounts, and a table's. All others are operators."""
GRANTS |= {f"table{number}": Grant({b"d/table/": True, b"x/table/": True}) for number in range(16)}

LIMITS = {
    "t0": ClientLimit(10, 500),
    "c0": ClientLimit(1, 100),
    "c1": ClientLimit(0, 30),
    AUDITOR: ClientLimit(20, 200),
}
PATIENCE_SECONDS = 60


def _caller_of(_security: Security, transport: asyncio.BaseTransport) -> Caller:
    host = transport.get_extra_info("peername")[0]
    return Caller(host, host, host in GRANTS)


def _note(_table: RightsTable, caller: Caller, denied: Denied) -> Denied:
    if caller.name != AUDITOR:
        running_loop().fail(Violation(f"a client that keeps to its grant is refused: {denied}"))
    return denied


PATCHES: list[Patch] = [(Security, "caller_of", _caller_of), (RightsTable, "note", _note)]


def enforce(cluster: SimCluster) -> None:
    """Tell PD the rights and limits, and wait until all stores have them. Errors: Violation."""
    rule_sets = {CLIENT_LIMITS: dump_record(ClientLimits(LIMITS)), RIGHTS: dump_record(Rights(True, GRANTS, bytes(32)))}
    for _ in range(PATIENCE_SECONDS):
        if all(node.store and node.server.rule_sets._all.keys() >= rule_sets.keys() for node in cluster.stores):
            return
        for name, data in rule_sets.items():
            if cluster.pd.core is not None and name not in cluster.pd.core.rule_sets:
                change = ChangeRuleSet(name, lambda _old, data=data: data, "admin", "")  # type: ignore[misc]
                cluster.pd.call("admin", change, lambda _answer: None, 1_000)
        cluster.world.run_until(cluster.world.now_us + SECOND)
    raise Violation(f"the stores do not get their rights within {PATIENCE_SECONDS} s")
