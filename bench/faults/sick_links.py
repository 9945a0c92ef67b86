"""Faults of the links between hosts, for sick.py. They need what network_links.py needs."""

import asyncio
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.faults.network_clusters import FOLLOWER, LEADER, MEMBERS, Flare, await_answer
from bench.faults.network_links import CLIENT, HOSTS, Network, Shape, ip

from flaredb.local.processes import Processes

CRIPPLED = "crippled-link"
LINK_FAULTS = {CRIPPLED: "store", "cut-off": "PD"}
"""Each with its victim."""

PD_LEADER = FOLLOWER


@contextmanager
def started_on_hosts() -> Iterator[Flare]:
    """A cluster whose regions are led on one host, and PD on another. Pre: as for Network."""
    os.environ["no_proxy"] = os.environ["NO_PROXY"] = ",".join(map(ip, HOSTS))
    network = Network("cubic")
    with tempfile.TemporaryDirectory() as scratch, Processes(Path(scratch), forks=False) as processes:
        cluster = Flare(network, Path(scratch), processes, False, 0)

        async def start() -> None:
            await cluster.start()
            await cluster.client.close()

        def leads_pd() -> bool:
            cluster.pd.post(f"/leader/transfer/m{PD_LEADER}")
            return cluster.pd.leader().name == f"m{PD_LEADER}"

        try:
            asyncio.run(start())
            for region in cluster.regions():
                cluster.lead(region.id, LEADER)
            await_answer(leads_pd, "PD's leader is in place")
            yield cluster
        finally:
            processes.kill_all()


def inflict_on_links(network: Network, fault: str, stack: ExitStack) -> None:
    """Begin the fault. It lasts until the stack is closed."""
    if fault == CRIPPLED:
        shape, links = Shape(mbit=2), [(LEADER, host) for host in MEMBERS if host != LEADER]
    else:
        shape, links = Shape(loss_percent=100), [(PD_LEADER, LEADER), (PD_LEADER, CLIENT)]
    for link in links:
        stack.enter_context(network.shaped(shape, link))
