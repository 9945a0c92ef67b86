"""Puts synchronous databases on the direct path, counts its requests, and disturbs them."""

import gc
import select
import sys
import weakref
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from operator import length_hint
from traceback import walk_stack
from types import SimpleNamespace
from unittest import mock

import pytest

from flaredb.client.core.txn.shared import spare_timestamps
from flaredb.client.runtime.runner import Runner
from flaredb.local.waiting import wait_until
from flaredb.model.outcomes import FAILURES
from flaredb.rpc import direct_links, kv
from flaredb.rpc.direct_links import DirectLink
from flaredb.wire.load_notes import Load, split_store_note
from tests.client.runtime.test_reentrance import in_thread
from tests.patience import HANG_S


class Spy:
    """The requests that callers have sent themselves, and the number of their calls that went to an I/O thread."""

    def __init__(self):
        self.answered, self.failed, self.moved = [], [], 0

    def is_direct(self, call):
        """Make the call. True if it was one request, and no other thread took part."""
        answered, moved = len(self.answered), self.moved
        self.result = call()
        return (len(self.answered), self.moved) == (answered + 1, moved)

    def warm(self, db, key):
        """Write the key until the next write can be direct."""
        assert wait_until(lambda: self.is_direct(lambda: db.put(key, b"0")) and _has_spare_timestamps(db), HANG_S)


def _has_spare_timestamps(db):
    return length_hint(db._client._core.txn.spare._batch[0]) >= 4


@pytest.fixture
def direct(monkeypatch):
    return _spy_on_eager_links(monkeypatch)


def is_warm(db, key):
    """For programs without fixtures: write the key, and tell whether that was direct."""
    with pytest.MonkeyPatch.context() as patch:
        return _spy_on_eager_links(patch).is_direct(lambda: db.put(key, b"0"))


def _spy_on_eager_links(monkeypatch):
    """A store gets a direct link after one call, also after a failure, and a busy machine is not behind."""
    monkeypatch.setattr(direct_links, "CALLS_TO_CONNECT", 1)
    monkeypatch.setattr(direct_links, "PAUSE_MS_MAX", 0)
    for limit in ("BUSY_MS", "AGE_MS_MAX"):
        monkeypatch.setattr(spare_timestamps, limit, 20_000)
    for module in (kv, direct_links):
        monkeypatch.setattr(module, "split_store_note", lambda data: (Load(), split_store_note(data)[1]))
    spy, ask, offer = Spy(), DirectLink.ask, Runner._offer

    def counted_ask(link, call, *more):
        outcome, has_response = ask(link, call, *more)
        (spy.answered if has_response and type(outcome) not in FAILURES else spy.failed).append(call.method.name)
        return outcome, has_response

    def counted_offer(*arguments):
        spy.moved += 1
        offer(*arguments)

    monkeypatch.setattr(DirectLink, "ask", counted_ask)
    monkeypatch.setattr(Runner, "_offer", counted_offer)
    return spy


@dataclass
class Note:
    id: int
    author: str


LISTS = ("scan", "page", "index", "feed")


def prepare_list(name, db, direct, key):
    """Write some rows below the key. Returns a read of them that is direct by now, and its result."""
    notes = db.view(key + b"/").table("notes", Note, key="id", indexes={"author": "author"})
    notes.put_many(records := [Note(1, "Ada"), Note(2, "Bob"), Note(3, "Ada")])
    db.put_many(pairs := [(key + b"/plain/%d" % number, b"v") for number in range(3)])
    read, expected = {
        "scan": (lambda: list(db.scan(prefix=key + b"/plain/", limit=5)), pairs),
        "page": (lambda: notes.page().records, records),
        "index": (lambda: notes.index("author").page("Ada").records, records[::2]),
        "feed": (lambda: notes.index("author").page(prefixes=["Ada", "Bob"]).records, records),
    }[name]
    assert wait_until(lambda: direct.is_direct(read), HANG_S)
    return read, expected


class Held:
    """A direct request, or its response, that the network holds back. ``while_waiting`` runs in the caller's wait."""

    def __init__(self, is_request, while_waiting):
        self._is_request, self._while_waiting = is_request, while_waiting
        self.has_begun, self.socket = False, None

    def take(self, link):
        self.link = weakref.proxy(link)  # the client notices a lost link only once that is freed
        self._real, self._unsent = link._poll, []
        link._poll = self
        if self._is_request:
            self.socket = link.transport.socket.dup()
            link.transport._send = lambda data: self._unsent.append(bytes(data)) or len(data)

    def poll(self, _timeout_ms):
        if not self.has_begun:
            assert self._is_request or self._real.poll(HANG_S * 1000)
            self.has_begun = True
            self._while_waiting()
        return select.poll().poll(2)

    def deliver(self):
        """Let the request arrive now, and wait for the store's response."""
        self.socket.settimeout(HANG_S)
        self.socket.sendall(b"".join(self._unsent))
        assert self.socket.recv(65_536)


@contextmanager
def holding(what, while_waiting=lambda: None, quiet_ms=1):
    """Hold the next direct "request", or its "response". The store still sees the connection as open afterwards."""
    held, ask = Held(what == "request", while_waiting), DirectLink.ask

    def held_ask(link, *more):
        if not hasattr(held, "_real"):
            held.take(link)
            link._quiet_ms = quiet_ms
        return ask(link, *more)

    try:
        with mock.patch.object(DirectLink, "ask", held_ask):
            yield held
    finally:
        if held.socket:
            held.socket.close()


@contextmanager
def delaying(delay_ms):
    """Let each direct response take so long by its link's clock. No real time passes for that."""
    ask = DirectLink.ask

    def delayed_ask(link, *more):
        real, waits_ms, began_ms = link._poll, [], link._now_ms()

        def poll(timeout_ms):
            if sum(waits_ms) >= delay_ms:
                return real.poll(HANG_S * 1000)
            waits_ms.append(timeout_ms)
            return []

        with mock.patch.multiple(link, _poll=SimpleNamespace(poll=poll), _now_ms=lambda: began_ms + sum(waits_ms)):
            found = ask(link, *more)
        link.used_ms = began_ms
        return found

    with mock.patch.object(DirectLink, "ask", delayed_ask):
        yield


class Exit(ValueError):
    """What a signal handler raises. Plans could mistake it for an error of their own."""


def _exit():
    raise Exit


def at_bytecode(number, work, handler=_exit):
    """Run ``handler`` before one bytecode of ``work``. Returns its Exit, True if it has returned, or None if the work
    has fewer bytecodes. This can leave a thread's current exception wrong, so it has a thread of its own.
    """
    places, has_returned = count(), []

    def trace(frame, event, argument):
        if event == "call" and any(each.f_code.co_name == "__del__" for each, _ in walk_stack(frame)):
            return None  # an exception in a finalizer is ignored
        is_dropped = event == "exception" and argument[0] is GeneratorExit and frame.f_code.co_name == "<genexpr>"
        frame.f_trace_opcodes = not is_dropped  # that is a finalizer too
        if event == "opcode" and next(places) == number:
            has_returned.append(handler() or True)
        return trace

    def run():
        gc.disable()
        sys.settrace(trace)
        try:
            work()
        except (Exit, SystemExit) as raised:
            return raised
        finally:
            sys.settrace(None)
            gc.enable()
        assert has_returned or next(places) <= number, "the error was swallowed"
        return bool(has_returned) or None

    return in_thread(run)
