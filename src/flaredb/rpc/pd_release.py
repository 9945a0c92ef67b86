"""Refuses a PD that is too old, before a store, a client or a command asks it for anything but its members."""

from __future__ import annotations

from typing import TYPE_CHECKING

from flaredb.model.pd_errors import PdDenied
from flaredb.model.releases import is_too_old, refusal_of
from flaredb.rpc.channels import Channel
from flaredb.rpc.errors import RpcError
from flaredb.rpc.pd_errors import error_of_status
from flaredb.wire.http2 import Status

if TYPE_CHECKING:
    from flaredb.wire.pb import pdpb_pb2 as pdpb

_ECHO = b"which release?"


async def check_release(address: str, members: pdpb.GetMembersResponse, channel: Channel, timeout_s: float) -> None:
    """``members`` is what the member at ``address`` has said. Errors: PdDenied if it is too old; PdUnavailable."""
    if members.release:
        is_refused = is_too_old(members.release)
    else:
        is_tikv = bool(members.leader.git_hash) or not members.leader.binary_version
        is_refused = not is_tikv and not await _is_of_0_11(address, channel, timeout_s)
    if is_refused:
        raise PdDenied(refusal_of(f"PD at {address}", members.release))


async def _is_of_0_11(address: str, channel: Channel, timeout_s: float) -> bool:
    """That release does not name itself, but it is the first whose roll call echoes the request."""
    from flaredb.wire.roll_call import IDENTIFY_PATH  # clients start without it

    try:
        return _ECHO in await channel.unary_unary(IDENTIFY_PATH)(_ECHO, timeout=timeout_s, is_extended=True)
    except RpcError as error:
        if error.is_denied:  # only servers may call it, so a client with TLS cannot tell 0.10 from 0.11
            return True
        if error.code is Status.UNIMPLEMENTED:
            return False
        raise error_of_status("Identify", address, error) from error
