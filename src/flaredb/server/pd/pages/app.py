"""The HTTP application of PD. Import this module late, in a thread: the HTTP library takes 0.2 s to load."""

from collections.abc import Awaitable, Callable, Iterator
from difflib import get_close_matches
from typing import Any

from aiohttp import web

from flaredb.model.pd_errors import NO_LEADER
from flaredb.pd.cluster.messages import PdError
from flaredb.rpc.channels import address_of_url
from flaredb.server.browser_guard import guard
from flaredb.server.http_rights import check_rights
from flaredb.server.listener_access import NO_SECURITY, Security
from flaredb.server.observe.prometheus import CONTENT_TYPE, render_metrics
from flaredb.server.pd.console.browse.at_pd import PdBrowsing
from flaredb.server.pd.console.looking import Looker
from flaredb.server.pd.console.pages import ConsolePages, file_routes
from flaredb.server.pd.loop import LeadershipLost
from flaredb.server.pd.pages.answers import API, Ask, interrupted, json_answer, not_found, refusal, refused_by_core
from flaredb.server.pd.pages.api import PdApi
from flaredb.server.pd.pages.bodies import BadRequest
from flaredb.server.pd.pages.client_limits import ClientLimitPages
from flaredb.server.pd.pages.contention import ContentionPages
from flaredb.server.pd.pages.discovery import discovery_route
from flaredb.server.pd.pages.facts import FactsPages
from flaredb.server.pd.pages.gc import GcPages
from flaredb.server.pd.pages.health_metric import HealthMetric
from flaredb.server.pd.pages.holds import HoldPages
from flaredb.server.pd.pages.members import MemberPages
from flaredb.server.pd.pages.orders import ConfigPages, OperatorPages, RegionOrderPages, SchedulerPages
from flaredb.server.pd.pages.regions import RegionPages
from flaredb.server.pd.pages.relay import relay
from flaredb.server.pd.pages.rights import RightsPages
from flaredb.server.pd.pages.roll_call import RollCallPages
from flaredb.server.pd.pages.stores import StorePages, UnknownStore
from flaredb.server.pd.pages.traffic import TrafficPages
from flaredb.server.pd.rule_set_service import RuleSetService
from flaredb.server.rights.at_pd import PdRights
from flaredb.status.pd_http import PdRefused, PdUnreachable

BODY_BYTES_MAX = 1024 * 1024
"""Enough for the keys of several thousand splits."""

_NO_VOTE = "this member is joining PD, and has no vote yet"
_NO_RULES = "placement rules are not offered: max-replicas and location-labels say where replicas go"
NOT_OFFERED = {
    "/admin/unsafe": "not offered by PD: flaredb ctl unsafe remove-failed-stores does this together with the stores",
    "/config/placement-rule": _NO_RULES,
    "/config/rule": _NO_RULES,
}
"""What to do instead, for pages that people know from PD; by the beginning of their paths."""

Page = Callable[[web.Request], Awaitable[web.StreamResponse]]


def make_app(
    api: PdApi, ask: Ask, security: Security = NO_SECURITY, rule_sets: RuleSetService | None = None
) -> web.Application:
    """Make the HTTP application. It reads from ``api`` and passes calls to the core by ``ask``."""
    rule_sets = rule_sets or RuleSetService(api.loop)
    browsing = PdBrowsing(api, security)
    looker, roll_calls = (
        Looker(address_of_url(api.client_url), security.outgoing),
        RollCallPages(api, security.outgoing),
    )
    guards = [
        guard([api.host]),
        browsing.check_access,
        check_rights(security, PdRights(api.loop).refusal_of_page, {route.path for route in file_routes()}),
        _explain_refusals,
        relay(api.loop, security),
    ]
    app = web.Application(middlewares=guards, client_max_size=BODY_BYTES_MAX)
    app.add_routes(_routes_of(api, HealthMetric(api, looker)))
    for pages in (
        StorePages(ask, api),
        RegionPages(api),
        OperatorPages(ask),
        SchedulerPages(ask),
        ConfigPages(ask, api),
        RegionOrderPages(ask, api),
        TrafficPages(api),
        ContentionPages(api, security, looker),
        roll_calls,
        FactsPages(ask, api, roll_calls),
        GcPages(ask),
        HoldPages(ask, api, security.outgoing),
        RightsPages(api.loop, rule_sets, security),
        ClientLimitPages(api.loop, rule_sets, security),
        MemberPages(ask, api.loop, security.outgoing),
        ConsolePages(api, looker),
    ):
        app.add_routes(pages.routes())
    app.add_routes([browsing.route()])
    app.on_shutdown.extend([looker.stop, browsing.stop])
    app.on_cleanup.append(roll_calls.stop)
    return app


def _routes_of(api: PdApi, health: HealthMetric) -> Iterator[web.RouteDef]:
    plain_pages = {
        "/members": api.members,
        "/leader": api.leader,
        "/health": api.health,
        "/version": api.version,
        "/status": api.status,
        "/cluster": api.cluster,
        "/cluster/status": api.cluster_status,
        "/backups": api.backups,
        "/clocks": api.clocks,
    }
    for path, read in plain_pages.items():
        yield web.get(API + path, _page_of(read))

    async def ping(_request: web.Request) -> web.Response:
        return web.Response()

    async def ready(_request: web.Request) -> web.Response:
        member = api.loop.member
        reason = NO_LEADER if api.loop.leader() is None else _NO_VOTE if member.me.id in member.learner_ids() else ""
        return web.Response(status=500 if reason else 200, text=f"not ready: {reason}\n" if reason else "")

    async def metrics(request: web.Request) -> web.Response:
        verdict = health.scrape() if "health" in request.query else []
        text = api.metrics() + (render_metrics(verdict) if verdict else "")
        return web.Response(body=text.encode(), headers={"Content-Type": CONTENT_TYPE})

    yield web.get(f"{API}/ping", ping)
    yield web.get("/status", ping)
    yield web.get("/ready", ready)
    yield web.get("/metrics", metrics)
    yield discovery_route(api.loop)


def _page_of(read: Callable[[], Any]) -> Page:
    async def page(_request: web.Request) -> web.StreamResponse:
        return json_answer(read())

    return page


@web.middleware
async def _explain_refusals(request: web.Request, handler: Page) -> web.StreamResponse:
    """Turn every error into one line that says what to do."""
    try:
        return await handler(request)
    except BadRequest as error:
        return refusal(400, str(error))
    except UnknownStore as error:
        return not_found(str(error))
    except PdError as error:
        return refused_by_core(error)
    except PdRefused as error:  # by another page, which the console has asked
        return refusal(error.status, str(error))
    except PdUnreachable as error:
        return refusal(503, str(error))
    except LeadershipLost:
        return interrupted(request, "this member is no longer PD's leader")
    except web.HTTPRequestEntityTooLarge:
        return refusal(413, f"the body is larger than {BODY_BYTES_MAX} bytes: ask in smaller parts")
    except web.HTTPMethodNotAllowed as error:
        methods = ", ".join(sorted(error.allowed_methods - {"HEAD"}))
        answer = refusal(405, f"{request.path} does not take {request.method}: use {methods}")
        answer.headers["Allow"] = methods
        return answer
    except web.HTTPNotFound:
        return not_found(_unknown_page(request))


def _unknown_page(request: web.Request) -> str:
    for path, advice in NOT_OFFERED.items():
        if request.path.startswith(API + path):
            return advice
    pages = {route.resource.canonical for route in request.app.router.routes() if route.resource is not None}
    similar = get_close_matches(request.path, sorted(pages), cutoff=0.8)
    return f"FlareDB's PD has no page {request.path}" + (f"; similar are {', '.join(similar)}" if similar else "")
