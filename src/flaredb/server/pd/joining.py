"""Adds this process to a running PD, before it has any data (--join)."""

import asyncio
import logging
import time
from collections.abc import Sequence

from flaredb.model.errors import ConfigError
from flaredb.rpc.channels import Channel, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.observe.logs import log_event
from flaredb.server.pd.members_service import GET_REGION
from flaredb.wire.http2 import Status
from flaredb.wire.pb import etcdserverpb_pb2 as etcd
from flaredb.wire.pd_members import LocalMember
from flaredb.wire.services import ETCD_CLUSTER_METHODS
from flaredb.wire.states import decode_region

CALL_SECONDS_MAX = 5.0
RETRY_SECONDS = 0.2
POLL_SECONDS = 1.0
REMIND_SECONDS = 30.0

log = logging.getLogger(__name__)


async def join(addresses: Sequence[str], name: str, peer_url: str, tls: Tls = NO_TLS) -> LocalMember:
    """Have the running members at ``addresses`` (host:port) add this one. Waits until one of them answers.

    Errors: ConfigError if they refuse it.
    """
    while True:
        for address in addresses:
            try:
                async with open_channel(address, tls) as channel:
                    return await _join_at(channel, name, peer_url)
            except RpcError as error:
                text = error.details or error.code.name
                if error.code is Status.FAILED_PRECONDITION or error.is_denied:
                    raise ConfigError(f"join: PD at {address} refuses this member: {text}") from error
                log_event(log, logging.WARNING, "PD cannot be joined yet", address=address, error=text)
        await asyncio.sleep(RETRY_SECONDS)


async def is_replacement(addresses: Sequence[str], name: str, initial_id: int, tls: Tls = NO_TLS) -> bool:
    """Whether a member of initial-cluster that has no data must join, because it has run before or was removed.

    It waits until the operator has removed the former member. False if PD has no leader, as in a new cluster; a member
    that has lost its data is then refused by the others.
    """
    told_s = None
    while True:
        groups = [each for each in await asyncio.gather(*(_group_at(address, tls) for address in addresses)) if each]
        if not groups and told_s is None:
            return False
        if groups and not any(name in names for names, _ in groups):
            return told_s is not None or not any(initial_id in ids for _, ids in groups)
        if told_s is None or time.monotonic() > told_s + REMIND_SECONDS:
            told_s, advice = time.monotonic(), f"flaredb ctl member delete name {name}"
            log_event(log, logging.ERROR, "this member has lost its data, and joins once it is removed", advice=advice)
        await asyncio.sleep(POLL_SECONDS)


async def _group_at(address: str, tls: Tls) -> tuple[set[str], set[int]] | None:
    """The names of the members that have run, and the ids of all. None without an answer."""
    try:
        async with open_channel(address, tls) as channel:
            listed = await _call(channel, "MemberList", etcd.MemberListRequest())
            region = decode_region(await channel.unary_unary(GET_REGION)(b"", timeout=CALL_SECONDS_MAX))
    except RpcError:
        return None
    return {member.name for member in listed.members}, {peer.id for peer in region.peers}


async def _join_at(channel: Channel, name: str, peer_url: str) -> LocalMember:
    listed = await _call(channel, "MemberList", etcd.MemberListRequest())
    if any(member.name == name for member in listed.members):
        raise ConfigError(
            f'join: PD has a member "{name}" already. If its data is lost, remove it first (flaredb ctl member delete '
            f"name {name}); otherwise give this one another name"
        )
    added = await _call(channel, "MemberAdd", etcd.MemberAddRequest(peerURLs=[peer_url]))
    return LocalMember(added.header.cluster_id, added.member.ID)


async def _call(channel: Channel, name: str, request: object) -> etcd.MemberAddResponse:
    call = ETCD_CLUSTER_METHODS[name].on(channel)
    response: etcd.MemberAddResponse = await call(request, timeout=CALL_SECONDS_MAX)
    return response
