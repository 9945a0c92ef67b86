"""Reads PD's timestamps, to compare them with our clock."""

import asyncio
import time
from collections.abc import Sequence

from flaredb.cli.doctor.judge_machine import ClockSample
from flaredb.rpc.pd import PdClient, PdClientTimes
from flaredb.security.tls import Tls
from flaredb.wire.pb import pdpb_pb2 as pdpb
from flaredb.wire.services import PD_METHODS

ROUNDS = 7
TIMEOUT_S = 3.0
"""For each step, so that long round trips do not add up to a failure."""


def clock_samples(addresses: Sequence[str], tls: Tls) -> list[ClockSample]:
    """Ask PD for several timestamps. Errors: PdError, TimeoutError, RpcError."""
    return asyncio.run(_samples(addresses, tls))


async def _samples(addresses: Sequence[str], tls: Tls) -> list[ClockSample]:
    pd = PdClient(list(addresses), PdClientTimes(connect_window_ms=int(TIMEOUT_S * 1_000)), tls=tls)
    try:
        await asyncio.wait_for(pd.connect(), 2 * TIMEOUT_S)  # it includes the handshakes
        address = await asyncio.wait_for(pd.leader(), TIMEOUT_S)
        stream = PD_METHODS["Tso"].on(pd.channel(address))(metadata=pd.forwarding(address))
        samples = []
        for _ in range(ROUNDS):
            asked_s = time.time()
            async with asyncio.timeout(TIMEOUT_S):
                await stream.write(pdpb.TsoRequest(header=pdpb.RequestHeader(cluster_id=pd.cluster_id), count=1))
                answer = await stream.read()
            samples.append(ClockSample(asked_s, time.time(), answer.timestamp.physical / 1_000))
        await stream.done_writing()
        return samples
    finally:
        await pd.close()
