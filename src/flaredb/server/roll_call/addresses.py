"""Tries an advertised address as a newly started process would: on a new connection, with TLS if that is on."""

from __future__ import annotations

import ssl

from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import Tls
from flaredb.server.peers.identify import identify
from flaredb.wire.http2 import Status
from flaredb.wire.records import StateCorrupted, load_record
from flaredb.wire.roll_call import IDENTIFY_PATH, Failure, ServerId, Target

STEP_SECONDS = 2.5
"""The time for each step of connecting, and for the response."""


async def try_address(target: Target, tls: Tls) -> Failure | None:
    """Why the target's server does not answer at its address; None if it does."""
    if target.is_peer_address:
        found = await identify(target.address, STEP_SECONDS, tls)
        if found is None:
            return Failure(target, "silent", "no store answers there")
        return _compare(target, ServerId(found.cluster_id, found.store_id))
    async with open_channel(target.address, tls) as channel:
        return await check_identity(channel, target)


async def check_identity(channel: Channel, target: Target) -> Failure | None:
    """As ``try_address``, on a new channel to a client address. A server before 0.10 cannot say which one it is."""
    try:
        data = await channel.unary_unary(IDENTIFY_PATH)(b"", timeout=STEP_SECONDS, is_extended=True)
        return _compare(target, load_record(data, ServerId))
    except RpcError as error:
        return failure_of(target, error)
    except StateCorrupted:
        return Failure(target, "unusable", "another program answers there")


def failure_of(target: Target, error: RpcError) -> Failure | None:
    """What the error of a call says about the address. None if a server only lacks the call, or denies it."""
    if error.code is Status.UNIMPLEMENTED and target.must_identify:
        return Failure(target, "unusable", "another server answers there")
    if error.code is Status.UNIMPLEMENTED or error.is_denied:
        return None
    if isinstance(error.dial, ConnectionRefusedError):
        return Failure(target, "refused", "nothing is listening there")
    if error.code is Status.DEADLINE_EXCEEDED or isinstance(error.dial, TimeoutError):
        return Failure(target, "silent", "no response in time")
    if isinstance(error.dial, ssl.SSLCertVerificationError):
        return Failure(target, "unusable", f"its certificate is not valid ({error.dial.verify_message.rstrip('.')})")
    reason = error.details.removeprefix(f"failed to connect to {target.address}: ")
    has_responded = error.dial is None or error.dial.errno is None  # unlike a name or a route that is missing
    return Failure(target, "unusable" if has_responded else "silent", reason)


def _compare(target: Target, found: ServerId) -> Failure | None:
    if found == target.server:
        return None
    who = "a member of PD" if found.is_member else f"store {found.id}"
    if found.cluster_id != target.server.cluster_id:
        who += " of another cluster"
    elif found.is_member and target.server.is_member:
        who = "another member"
    return Failure(target, "unusable", f"{who} answers there")
