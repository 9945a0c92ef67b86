"""Pages that show and change rights by prefix (ADR 73). None of them is in PD."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from typing import Any

from aiohttp import web
from msgspec.structs import replace

from flaredb.model.features import Feature, Features
from flaredb.model.grants import RIGHTS, Grant, Rights
from flaredb.model.keys import format_key
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.security.rights import Owner
from flaredb.server.door import Security
from flaredb.server.pd.loop import PdLoop
from flaredb.server.pd.pages import bodies
from flaredb.server.pd.pages.answers import API, json_answer
from flaredb.server.pd.policy_service import PolicyService
from flaredb.server.rights.at_pd import KNOWS_RIGHTS
from flaredb.wire.policies import NO_POLICY
from flaredb.wire.records import dump_record, load_record

NAME_CHARACTERS_MAX = 256
SECRET_BYTES = 32


class RightsPages:
    """One method per page. A change answers {"unconfirmed_stores": [...]}: the stores that do not have it yet."""

    def __init__(self, loop: PdLoop, policies: PolicyService, security: Security) -> None:
        self._loop = loop
        self._policies = policies
        self._security = security

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/rights", self.show)
        yield web.post(f"{API}/rights/grant", self.grant)
        yield web.post(f"{API}/rights/revoke", self.revoke)
        yield web.post(f"{API}/rights/enable", self.enable)
        yield web.post(f"{API}/rights/disable", self.disable)

    async def show(self, _request: web.Request) -> web.Response:
        """Whether rights are enforced, and the grants. Prefixes are hexadecimal."""
        rights = _read(self._loop.core.policies.get(RIGHTS, NO_POLICY).data)
        grants = [
            {
                "name": name,
                "prefixes": [{"prefix": key.hex(), "write": write} for key, write in sorted(grant.prefixes.items())],
                "gc": grant.may_collect,
            }
            for name, grant in sorted(rights.grants.items())
        ]
        return json_answer({"enabled": rights.is_on, "grants": grants})

    async def grant(self, request: web.Request) -> web.Response:
        """Grant: {"name": "app", "prefixes": ["612f"], "write": true, "gc": false}. It replaces that of a prefix."""
        name, prefixes, may_write, may_collect = _order_in(await bodies.read_object(request))
        if not prefixes and (may_write or not may_collect):
            raise bodies.BadRequest("name a prefix; the empty one stands for all keys")
        if Owner(name).is_named_in(self._security.lists.operators):
            raise bodies.BadRequest(f'"{name}" is an operator, and so has all rights; give the client another name')

        def change(rights: Rights) -> Rights:
            known = rights.grants.get(name, Grant())
            new = Grant(known.prefixes | dict.fromkeys(prefixes, may_write), known.may_collect or may_collect)
            return replace(rights, grants=rights.grants | {name: new})

        return await self._change(change)

    async def revoke(self, request: web.Request) -> web.Response:
        """Take back prefixes or "gc", named as in a grant; with neither, all that the name has."""
        name, prefixes, _, ends_collecting = _order_in(await bodies.read_object(request))

        def change(rights: Rights) -> Rights:
            grants = dict(rights.grants)
            known = grants.pop(name, None)
            if known is None:
                raise _refused(f'nothing is granted to "{name}"')
            for prefix in prefixes:
                if prefix not in known.prefixes:
                    has = ", ".join(map(format_key, sorted(known.prefixes))) or "none"
                    raise _refused(f'"{name}" has no grant of the prefix {format_key(prefix)}; it has {has}')
            kept = {prefix: write for prefix, write in known.prefixes.items() if prefix not in prefixes}
            left = Grant(kept, known.may_collect and not ends_collecting)
            if (prefixes or ends_collecting) and left != Grant():
                grants[name] = left
            return replace(rights, grants=grants)

        return await self._change(change)

    async def enable(self, _request: web.Request) -> web.Response:
        """Enforce the grants. Refused unless all stores and members of PD can."""
        if not self._security.tls:
            raise _refused("rights need TLS, because only a certificate tells who a client is: see docs/security.md")
        self._check_versions()
        if failing := await self._policies.stores_that_fail(lambda said: said.has_tls):
            raise _refused(
                f"store {failing[0]} does not answer or has no TLS, so it would not enforce rights: start it with "
                "certificates, or remove it"
            )

        def change(rights: Rights) -> Rights:
            self._check_versions()
            return replace(rights, is_on=True, secret=rights.secret or secrets.token_bytes(SECRET_BYTES))

        return await self._change(change)

    async def disable(self, _request: web.Request) -> web.Response:
        """Let every client do everything again. The grants are kept."""
        return await self._change(lambda rights: replace(rights, is_on=False))

    def _check_versions(self) -> None:
        stores, members = self._policies.stores(), self._loop.member.members()
        old = [f"store {store.id}" for store in stores if not Features(store.version).has(Feature.POLICIES)]
        old += [f'member "{each.name or each.peer_url}" of PD' for each in members if each.token <= KNOWS_RIGHTS]
        if old:
            raise _refused(f"rights need FlareDB 0.4 or newer everywhere: upgrade or remove {', '.join(old)}")

    async def _change(self, change: Callable[[Rights], Rights]) -> web.Response:
        unconfirmed = await self._policies.change(RIGHTS, lambda data: dump_record(change(_read(data))))
        return json_answer({"unconfirmed_stores": unconfirmed})


def _read(data: bytes) -> Rights:
    return load_record(data, Rights) if data else Rights()


def _order_in(body: dict[str, Any]) -> tuple[str, list[bytes], bool, bool]:
    if unknown := body.keys() - {"name", "prefixes", "write", "gc"}:
        raise bodies.BadRequest(f'there is no field "{min(unknown)}": write name, prefixes, write and gc')
    name, prefixes = body.get("name"), body.get("prefixes", [])
    may_write, may_collect = body.get("write", False), body.get("gc", False)
    if not isinstance(name, str) or not 0 < len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise bodies.BadRequest(f"name must be that of a certificate, with 1 to {NAME_CHARACTERS_MAX} characters")
    if not isinstance(prefixes, list) or not isinstance(may_write, bool) or not isinstance(may_collect, bool):
        raise bodies.BadRequest("prefixes must be a list of hexadecimal keys; write and gc must be true or false")
    return name, [bodies.hex_key(prefix) for prefix in prefixes], may_write, may_collect


def _refused(text: str) -> PdError:
    return PdError(PdErrorKind.INVALID_VALUE, text)
