"""A command that fails had no effect, or says that it may have had one, and how to find out."""

import socket

import pytest

from flaredb.cli.ctl import waiting
from flaredb.cli.ctl.outcomes import add_outcome
from flaredb.model.pd_errors import NO_LEADER, OUTCOME_UNKNOWN
from flaredb.server.pd.loop import LeadershipLost
from flaredb.server.pd.pages.stores import StorePages
from flaredb.status import pd_http
from flaredb.status.pd_http import PdRefused
from tests.cli.ctl.test_with_core import serving
from tests.cli.rig import run
from tests.pd.test_machines import machines


def failing(error):
    def fail(*_, **__):
        raise error

    return fail


async def test_a_leader_that_steps_down_does_not_deny_the_order(monkeypatch):
    async def step_down(*_):
        raise LeadershipLost

    monkeypatch.setattr(StorePages, "weigh", step_down)
    monkeypatch.setattr(StorePages, "machines", step_down)
    monkeypatch.setattr(pd_http, "_may_have_effect", lambda _: False)  # as any other client of the HTTP API
    async with serving(machines()) as served:
        assert OUTCOME_UNKNOWN in (await served.run("store weight 11 1 1")).err
        assert "try again" in (await served.run("machine")).err


@pytest.mark.parametrize(
    ("error", "is_unknown"),
    [
        (PdRefused(503, f"this member is no longer PD's leader: {OUTCOME_UNKNOWN}"), True),
        (PdRefused(503, "this member is no longer PD's leader: try again"), True),
        (PdRefused(503, "PD's leader at http://a:1 does not answer: Server disconnected"), True),
        (PdRefused(504, "504: Gateway Timeout"), True),
        (TimeoutError(), True),
        (PdRefused(503, NO_LEADER), False),
        (PdRefused(400, "no such setting"), False),
    ],
)
def test_an_interrupted_order_names_the_command_that_shows_its_result(monkeypatch, error, is_unknown):
    monkeypatch.setattr(pd_http, "_exchange", failing(error))
    with socket.create_server(("127.0.0.1", 0)) as pd:
        ran = run("ctl", "config", "set", "max-replicas", "5", "--pd", f"127.0.0.1:{pd.getsockname()[1]}")
    assert ran.code == 1
    assert ran.err.count(OUTCOME_UNKNOWN) == ran.err.count("check with flaredb ctl config") == is_unknown
    assert not (is_unknown and "try again" in ran.err)


async def test_a_command_that_loses_pd_while_it_waits_does_not_hide_its_order(monkeypatch):
    monkeypatch.setattr(waiting, "OUTAGE_S", 0)
    monkeypatch.setattr("flaredb.cli.ctl.machine._replicas_left", failing(PdRefused(503, NO_LEADER)))
    async with serving(machines()) as served:
        ran = await served.run("machine drain h1")
        assert "may have taken effect before that; check with flaredb ctl machine" in ran.err
        assert "effect" not in (await served.run("machine drain unknown")).err


def test_no_command_is_named_that_does_not_show_the_order():
    add_outcome(error := PdRefused(503, NO_LEADER), "/backups/restore")
    assert str(error).endswith("may have taken effect before that")
