"""Commands pass a frozen or cut-off member of PD, and never send an order twice."""

import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from flaredb.model.pd_errors import LEADERLESS, NO_LEADER
from flaredb.status import responsive
from flaredb.status.pd_http import Pd, PdRefused, PdUnreachable
from tests.patience import HANG_S


class Member(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.asked.append(self.command)
        if len(self.server.asked) > self.server.freezes_after:
            self.server.ended.wait()
            return
        refusal = "" if self.path.endswith("/ping") else self.server.refusal
        self.send_response(503 if refusal else 200)
        if self.server.is_leaderless:
            self.send_header(LEADERLESS, "1")
        self.end_headers()
        self.wfile.write(refusal.encode() or b'"done"')

    do_POST = do_GET  # noqa: N815


@pytest.fixture
def members(monkeypatch):
    monkeypatch.setattr(responsive, "PATIENCE_S", 0.05)
    with ExitStack() as stack:
        servers = [stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Member)) for _ in range(2)]
        for server in servers:
            server.asked, server.freezes_after, server.ended = [], float("inf"), threading.Event()
            server.refusal, server.is_leaderless = "", False
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            stack.callback(server.shutdown)
            stack.callback(server.ended.set)
        yield Pd(",".join(f"127.0.0.1:{server.server_port}" for server in servers), HANG_S), *servers


@pytest.mark.thorough
def test_an_order_is_not_sent_to_a_frozen_member(members):
    pd, first, _ = members
    first.freezes_after = 0
    assert pd.post("/operators") == "done"
    assert "POST" not in first.asked


@pytest.mark.parametrize("both", [False, True])
def test_a_member_that_knows_the_leader_is_preferred(members, monkeypatch, both):
    monkeypatch.setattr(responsive, "STAGGER_S", HANG_S)
    pd, first, second = members
    first.is_leaderless, second.is_leaderless = True, both
    assert pd.post("/operators") == "done"
    assert ("POST" in first.asked) == both


@pytest.mark.thorough
def test_an_order_whose_member_freezes_is_reported_and_not_repeated(members):
    pd, first, second = members
    first.freezes_after = 1
    with pytest.raises(PdUnreachable, match=r"closed connection.*whether the command took effect"):
        pd.post("/operators")
    assert "POST" not in second.asked


@pytest.mark.parametrize("ask", [Pd.get, Pd.post])
def test_a_member_without_a_leader_is_passed_and_not_asked_first_again(members, monkeypatch, ask):
    monkeypatch.setattr(responsive, "STAGGER_S", HANG_S)
    monkeypatch.setattr(responsive, "PATIENCE_S", HANG_S)  # or a ping of the first call may arrive during the second
    pd, first, _ = members
    first.refusal = NO_LEADER
    assert ask(pd, "/operators") == "done"
    first.asked.clear()
    assert ask(pd, "/operators") == "done"
    assert not first.asked


def test_only_a_read_is_repeated_if_the_leader_may_have_got_it(members, monkeypatch):
    monkeypatch.setattr(responsive, "STAGGER_S", HANG_S)
    pd, first, second = members
    first.refusal = "PD's leader does not answer"
    with pytest.raises(PdRefused, match=first.refusal):
        pd.post("/operators")
    assert "POST" not in second.asked
    assert pd.get("/operators") == "done"


def test_the_reason_is_reported_if_no_member_has_a_leader(members):
    pd, first, second = members
    first.refusal = second.refusal = NO_LEADER
    with pytest.raises(PdRefused, match=NO_LEADER):
        pd.get("/operators")
