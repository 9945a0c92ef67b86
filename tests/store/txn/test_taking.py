"""A leader chooses the entry that a conditional write takes."""

from copy import deepcopy

import pytest
from msgspec import msgpack, structs

from flaredb.model.errors import InvalidRequest
from flaredb.store.writes.full_disks import Need, need_of
from flaredb.txn.answers import PrewriteAnswer
from flaredb.txn.clauses import TAKEN_BYTES_MAX, Clauses, Take, ValueCondition
from flaredb.txn.commands import ConditionalWrite, Mutation, Op
from flaredb.wire.pb import kvrpcpb_pb2 as pb
from flaredb.wire.txn_requests import _read_conditional_write
from tests.store.txn.rig import Rig, lock, prewrite, write
from tests.store.txn.test_conditional_writes import timestamps, together

TAKE = Take(b"q/", b"q0", b"q/entry/", b"q/entry0", len(b"q/entry/"), b"q/row/", [(b"q/by/", b"<*>")])


@pytest.fixture
def rig():
    made = Rig()
    made.put(*(stem + name for stem in (b"q/entry/", b"q/row/") for name in (b"a", b"b", b"c")))
    return made


def taking(ts, **changes):
    key, clauses = b"q/%d" % ts, Clauses(take=structs.replace(TAKE, **changes))
    return write(ConditionalWrite([Mutation(Op.LOCK, key)], key, ts, 0, try_one_pc=True, clauses=clauses))


def entry_of(answer):
    return answer.result and msgpack.decode(answer.result)[0]


def test_writes_that_come_together_take_the_entries_in_order_until_none_is_left(rig):
    answers = together(rig, map(taking, timestamps(rig, 4)[::-1]))
    assert list(map(entry_of, answers)) == [b"q/entry/a", b"q/entry/b", b"q/entry/c", None]
    assert (msgpack.decode(answers[0].result)[1], answers[3]) == (b"v", PrewriteAnswer())
    assert [rig.read(key) for key in (b"q/entry/b", b"q/row/b", b"q/by/b")] == [None, b"v", b"<b>"]


def test_an_entry_that_was_taken_after_the_write_began_is_passed(rig):
    assert [entry_of(rig.do(taking(ts))) for ts in timestamps(rig, 2)[::-1]] == [b"q/entry/a", b"q/entry/b"]


def test_copies_of_a_request_take_one_entry(rig):
    command = taking(*timestamps(rig, 1))
    answers = [*together(rig, [deepcopy(command), deepcopy(command)]), rig.do(command)]
    assert len({each.one_pc_commit_ts for each in answers}) == 1
    assert [rig.read(b"q/entry/" + name) for name in (b"a", b"b", b"c")] == [None, b"v", b"v"]


@pytest.mark.parametrize("key", [b"q/entry/a", b"q/by/a"])
def test_it_waits_for_no_lock(rig, key):
    rig.do(lock(rig.take_ts(), key))
    assert rig.do(taking(*timestamps(rig, 1))) == PrewriteAnswer()


def test_a_prewritten_entry_is_passed(rig):
    rig.do(prewrite(rig.take_ts(), b"q/entry/a"))
    assert entry_of(rig.do(taking(*timestamps(rig, 1)))) == b"q/entry/b"


@pytest.mark.parametrize(
    ("pairs", "changes"),
    [
        ({b"q/by/a": b"v"}, {}),
        ({b"q/entry/0": b"has no row"}, {}),
        ({b"q/entry/": b"has no name", b"q/row/": b"v"}, {}),
        ({b"q/row/a": bytes(TAKEN_BYTES_MAX + 1)}, {}),
        ({b"r/a": b"v"}, {"row_prefix": b"r/"}),
        ({}, {"inserts": [(b"r/", b"v")]}),
        ({}, {"inserts": [(b"q/longer than the entry/", b"v")]}),
    ],
)
def test_a_first_entry_that_cannot_be_taken_declines_the_write(rig, pairs, changes):
    for key, value in pairs.items():
        rig.put(key, value=value)
    assert rig.do(taking(*timestamps(rig, 1), **changes)) == PrewriteAnswer()
    assert rig.read(b"q/entry/a") == rig.read(b"q/entry/b") == b"v"


def test_it_adds_data():
    assert need_of(taking(1)) is Need.GROWS


@pytest.mark.parametrize(
    "clauses",
    [
        Clauses(take=TAKE, wants_result=True),
        Clauses(take=TAKE, values=[ValueCondition(b"q/", None)]),
        *(Clauses(take=structs.replace(TAKE, **change)) for change in ({"start": b"p"}, {"end": b""}, {"name_at": -1})),
    ],
)
def test_a_take_with_other_clauses_or_outside_its_bounds_is_refused(clauses):
    request = pb.PrewriteRequest(terms=msgpack.encode(clauses))
    with pytest.raises(InvalidRequest, match="an entry"):
        _read_conditional_write(request, [Mutation(Op.LOCK, b"q/")])
