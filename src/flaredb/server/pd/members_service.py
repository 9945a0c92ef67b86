"""Calls between PD's members: each tells the leader its name and addresses."""

import asyncio
import logging
from contextlib import suppress

from msgspec.structs import replace

from flaredb.pd.cluster.messages import PdError
from flaredb.pd_member.messages import PutMember
from flaredb.pd_member.start import REGION_ID
from flaredb.rpc.background import Background
from flaredb.rpc.channels import address_of_url, open_channel
from flaredb.rpc.errors import RpcError
from flaredb.security.rights import Right
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.grpc.call import Route, Status
from flaredb.server.grpc.coroutines import CallFailed
from flaredb.server.grpc.stream import Stream
from flaredb.server.pd.loop import PdLoop
from flaredb.server.pd.member_generation import MemberGeneration
from flaredb.store.messages import RegionChecked
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.records import StateCorrupted, dump_record, load_record
from flaredb.wire.states import decode_region, encode_region

PUT_MEMBER = "/flaredb.PdMembers/Put"
"""Takes a MemberRecord as on disk (wire/pd_members.py). The answer is empty."""

GET_REGION = "/flaredb.PdMembers/Region"
"""Returns the region of the members as its leader has it (wire/states.encode_region)."""

POLL_SECONDS = 0.2
CALL_SECONDS_MAX = 2.0

log = logging.getLogger(__name__)


class MembersService:
    """Takes the records of other members, and sends that of this one. Use it on the event loop's thread only."""

    def __init__(self, loop: PdLoop, generation: MemberGeneration, tls: Tls = NO_TLS) -> None:
        self._loop = loop
        self._generation = generation
        self._tls = tls
        self._background = Background(log)

    def start(self) -> None:
        """Keep the leader informed about this member."""
        self._background.keep_up("telling PD's leader about this member", self._keep_telling)
        self._background.keep_up("renewing this member's generation", self._generation.keep_renewing)

    async def stop(self) -> None:
        """Stop all calls."""
        await self._background.stop()

    def routes(self) -> dict[str, Route]:
        """The routes by path."""
        return {
            PUT_MEMBER: Route("unary", self._put, needed=Right.PD),
            GET_REGION: Route("unary", self._region, needed=Right.PD),
        }

    def check_membership(self) -> None:
        """Ask the other members whether this one was removed. The region's store gets the answer."""
        self._background.run("asking whether this member was removed", self._check_membership())

    def _region(self, _data: bytes, stream: Stream) -> None:
        stream.answer(encode_region(self._loop.member.store.peers[REGION_ID].region))

    async def _check_membership(self) -> None:
        """Any member may pass the request on to the leader."""
        own_id = self._loop.member.me.id
        for record in self._loop.member.members():
            if record.id == own_id or not record.client_urls:
                continue
            async with open_channel(address_of_url(record.client_urls[0]), self._tls) as channel:
                with suppress(RpcError):
                    region = decode_region(await channel.unary_unary(GET_REGION)(b"", timeout=CALL_SECONDS_MAX))
                    self._loop.submit(RegionChecked(REGION_ID, region))
                    return

    def _put(self, data: bytes, stream: Stream) -> None:
        self._background.run("taking a member's record", self._take(data, stream))

    async def _take(self, data: bytes, stream: Stream) -> None:
        try:
            await self._loop.call(PutMember(load_record(data, MemberRecord)))
            stream.answer(b"")
        except StateCorrupted as error:
            stream.fail(Status.INVALID_ARGUMENT, str(error))
        except CallFailed as error:
            stream.fail(error.status, str(error))
        except PdError as error:
            stream.fail(Status.FAILED_PRECONDITION, str(error))

    async def _keep_telling(self) -> None:
        while True:
            await asyncio.sleep(POLL_SECONDS)
            me, leader = self._loop.member.me, self._loop.leader()
            known = next((record for record in self._loop.member.members() if record.id == me.id), None)
            if leader is None or (known and replace(known, priority=me.priority, site=known.site or me.site) == me):
                continue
            if self._loop.leads:
                with suppress(CallFailed, PdError):
                    await self._loop.call(PutMember(me))
                continue
            async with open_channel(address_of_url(leader.client_urls[0]), self._tls) as channel:
                try:
                    await channel.unary_unary(PUT_MEMBER)(dump_record(me), timeout=CALL_SECONDS_MAX)
                except RpcError as error:
                    log.warning("PD's leader does not take this member's record: %s", error.details)
