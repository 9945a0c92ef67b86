"""Pages that show and change the limits of clients (docs/design/load.md#fair-queue). None of them is in PD."""

import ipaddress
import json
import re
from collections.abc import Callable, Iterator
from typing import Any

from aiohttp import web
from msgspec.structs import asdict

from flaredb.model.client_limits import CLIENT_LIMITS, ClientLimit, ClientLimits
from flaredb.pd.cluster.messages import PdError, PdErrorKind
from flaredb.security.rights import ANONYMOUS
from flaredb.server.fair_queue.accounts import OTHERS
from flaredb.server.http_rights import author_of
from flaredb.server.listener_access import Security
from flaredb.server.pd.loop import PdLoop
from flaredb.server.pd.pages import bodies
from flaredb.server.pd.pages.answers import API, json_answer
from flaredb.server.pd.pages.rights import NAME_CHARACTERS_MAX
from flaredb.server.pd.rule_set_service import RuleSetService
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.rule_sets import NO_RULE_SET

RATE_MAX = 1 << 53
_RATES = ClientLimit.__struct_fields__
_NO_SINGLE_ADDRESS = re.compile(r"\*|\[.*\](:\d+)?|(\d+\.){3}\d+[:/]\d+|[\da-fA-F]*:[\da-fA-F:]*/\d+")

Limits = dict[str, ClientLimit]


class ClientLimitPages:
    """One method per page. A change answers {"unconfirmed_stores": [...]}: the stores that do not have it yet."""

    def __init__(self, loop: PdLoop, rule_sets: RuleSetService, security: Security) -> None:
        self._security = security
        self._loop = loop
        self._rule_sets = rule_sets

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/client-limits", self.show)
        yield web.post(f"{API}/client-limits/set", self.set)
        yield web.post(f"{API}/client-limits/lift", self.lift)

    async def show(self, _request: web.Request) -> web.Response:
        """All limits. A rate of 0 is not limited."""
        limits = _read(self._loop.core.rule_sets.get(CLIENT_LIMITS, NO_RULE_SET).data)
        return json_answer([{"client": name, **asdict(limit)} for name, limit in sorted(limits.items())])

    async def set(self, request: web.Request) -> web.Response:
        """Limit a client at each store: {"client": "app", "requests_per_s": 100, "bytes_per_s": 0}."""
        author = author_of(request, self._security)
        body = await bodies.read_object(request)
        name = _name_in(body, _RATES)
        rates = [body.get(field, 0) for field in _RATES]
        if any(type(rate) is not int or not 0 <= rate < RATE_MAX for rate in rates) or not any(rates):
            raise bodies.BadRequest(f"{' or '.join(_RATES)} must be a whole number from 1 to {RATE_MAX - 1}")
        _check_client(name, has_tls=bool(self._security.tls))
        return await self._change(
            lambda limits: limits | {name: ClientLimit(*rates)}, author, f"limit {json.dumps(body)}"
        )

    async def lift(self, request: web.Request) -> web.Response:
        """End a limit: {"client": "app"}."""
        author = author_of(request, self._security)
        name = _name_in(await bodies.read_object(request), ())

        def change(limits: Limits) -> Limits:
            if name not in limits:
                raise PdError(PdErrorKind.INVALID_VALUE, f'"{name}" has no limit')
            return {other: limit for other, limit in limits.items() if other != name}

        return await self._change(change, author, f"unlimit {name}")

    async def _change(self, change: Callable[[Limits], Limits], author: str, description: str) -> web.Response:
        late = await self._rule_sets.change(
            CLIENT_LIMITS, lambda data: dump_record(ClientLimits(change(_read(data)))), author, description
        )
        return json_answer({"unconfirmed_stores": late})


def _read(data: bytes) -> Limits:
    return load_record(data, ClientLimits).by_name if data else {}


def _check_client(name: str, *, has_tls: bool) -> None:
    """Errors: BadRequest for a name that no client can have, so that its limit would slow nobody."""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        if name == OTHERS or _NO_SINGLE_ADDRESS.fullmatch(name) or not (has_tls or name == ANONYMOUS):
            names = "a certificate's name, " * has_tls + f"{ANONYMOUS} or one IP address without a port"
            raise bodies.BadRequest(f'no client of this cluster can be called "{name}": give {names}') from None


def _name_in(body: dict[str, Any], other_fields: tuple[str, ...]) -> str:
    if unknown := body.keys() - {"client", *other_fields}:
        raise bodies.BadRequest(f'there is no field "{min(unknown)}": write {", ".join(("client", *other_fields))}')
    name = body.get("client")
    if not isinstance(name, str) or not 0 < len(name) <= NAME_CHARACTERS_MAX or not name.isprintable():
        raise bodies.BadRequest(
            f"client must be a certificate's name or an IP address, with 1 to {NAME_CHARACTERS_MAX} characters"
        )
    return name
