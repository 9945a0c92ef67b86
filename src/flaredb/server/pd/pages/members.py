"""The parts of PD's HTTP API about its members: list, health, removal, priority, and who leads."""

import asyncio

from aiohttp import web

from flaredb.model.address import Address
from flaredb.pd.cluster.messages import PdError
from flaredb.pd_member.messages import AddMember, RemoveMember, SetPriority, TransferLeadership
from flaredb.rpc.channels import address_of_url
from flaredb.security.tls import NO_TLS, Tls
from flaredb.server.pd.loop import POLL_SECONDS, PdLoop
from flaredb.server.pd.pages import bodies
from flaredb.server.pd.pages.answers import API, Ask, json_answer, not_found, refusal
from flaredb.server.pd.pages.relay import relay_to_leader
from flaredb.server.pd.pages.shapes import member_shape
from flaredb.wire.pd_members import MemberRecord

TRANSFER_SECONDS_MAX = 3.0
LEAVING_PRIORITY = -(1 << 31)


class MemberPages:
    """Handlers of /members and /leader that change something."""

    def __init__(self, ask: Ask, loop: PdLoop, tls: Tls = NO_TLS) -> None:
        self._ask = ask
        self._loop = loop
        self._tls = tls

    def routes(self) -> list[web.RouteDef]:
        """All routes."""
        return [
            web.get(f"{API}/backup", self.backup),
            web.post(f"{API}/members", self.add),
            web.delete(f"{API}/members/name/{{name}}", self.remove),
            web.delete(f"{API}/members/id/{{id}}", self.remove),
            web.post(f"{API}/members/name/{{name}}", self.prefer),
            web.post(f"{API}/leader/resign", self.resign),
            web.post(f"{API}/leader/transfer/{{name}}", self.transfer),
        ]

    async def backup(self, _request: web.Request) -> web.StreamResponse:
        """What only PD knows, for `flaredb ctl pd backup`. Not in PD."""
        rows = [[key.hex(), value.hex()] for key, value in self._loop.member.backup_rows()]
        return json_answer({"format": 1, "cluster_id": self._loop.cluster_id, "rows": rows})

    async def add(self, request: web.Request) -> web.StreamResponse:
        """Announce a member by its peer URL: {"peer_url": "http://host:2380"}. Not in PD."""
        url = bodies.text_in(await bodies.read_object(request), "peer_url")
        try:
            Address.parse(address_of_url(url))
        except ValueError as error:
            raise bodies.BadRequest(f'"peer_url" is "{url}": {error}') from error
        return json_answer(member_shape(await self._ask(AddMember(url))))

    async def remove(self, request: web.Request) -> web.StreamResponse:
        """Remove a member for good. The leader first lets another member lead, which then removes it."""
        member = self._find(request)
        if member is None:
            return not_found(f"not found, pd: {self._named(request)}")
        if member.priority != LEAVING_PRIORITY:  # or it has waited already, as the leader
            await self._loop.newcomers.wait_until_known(self._loop.member.members())
        if member.id == self._loop.member.me.id and len(self._loop.member.members()) > 1:
            await self._ask(SetPriority(member.id, LEAVING_PRIORITY))  # or it would be made leader again
            try:
                await self._ask(TransferLeadership(0))
            except PdError:
                await self._ask(SetPriority(member.id, member.priority))
                raise
            async with asyncio.timeout(TRANSFER_SECONDS_MAX):
                while self._loop.leads:
                    await asyncio.sleep(POLL_SECONDS)
            answer = await relay_to_leader(self._loop, request, self._tls)
            if answer.status == 400:
                effect = f"{member.name} has handed over, and keeps the lowest priority (ctl member leader_priority)"
                return refusal(400, f"{(answer.text or '').strip()}; {effect}")
            return answer
        await self._ask(RemoveMember(member.id))
        return json_answer(f"removed, pd: {member.name or member.id}")

    async def prefer(self, request: web.Request) -> web.StreamResponse:
        """Set the priority of a member: {"leader-priority": 5}."""
        member = self._find(request)
        if member is None:
            return not_found(f"not found, pd: {self._named(request)}")
        priority = (await bodies.read_object(request)).get("leader-priority")
        if isinstance(priority, bool) or not isinstance(priority, int | float) or priority != int(priority):
            raise bodies.BadRequest('"leader-priority" must be a whole number')
        await self._ask(SetPriority(member.id, int(priority)))
        return json_answer("success")

    async def resign(self, _request: web.Request) -> web.StreamResponse:
        """Let any other member lead."""
        await self._ask(TransferLeadership(0))
        return json_answer("The resign command is submitted.")

    async def transfer(self, request: web.Request) -> web.StreamResponse:
        """Let this member lead."""
        member = self._find(request)
        if member is None:
            return not_found(f"not found, pd: {self._named(request)}")
        await self._ask(TransferLeadership(member.id))
        return json_answer("The transfer command is submitted.")

    def _named(self, request: web.Request) -> str:
        return request.match_info.get("name") or request.match_info["id"]

    def _find(self, request: web.Request) -> MemberRecord | None:
        name, members = request.match_info.get("name"), self._loop.member.members()
        if name is not None:
            return next((record for record in members if record.name == name), None)
        member_id = bodies.path_id(request, "member")
        return next((record for record in members if record.id == member_id), None)
