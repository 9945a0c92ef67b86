"""Which version of a rule set replaces which."""

import msgspec
import pytest

from flaredb.model.grants import Grant, Rights, narrowest
from flaredb.pd.cluster.messages import ChangeRuleSet, PdError
from flaredb.pd.cluster.rule_sets import PdRuleSets
from flaredb.wire.records import dump_record, load_record
from flaredb.wire.rule_sets import ANCESTORS_MAX, Exchange, RuleSet, newer_than


class Rows(dict):
    def read(self, key, kind):
        return load_record(self[key], kind) if key in self else None

    def put(self, key, record):
        self[key] = dump_record(record)


def change(pd, time_ms, settles=False):
    return pd.change(ChangeRuleSet("p", lambda _old: b"%d" % time_ms, "operator", "change", settles), time_ms)


def after_exchanges(pd, rule_set):
    """What a store has in the end if it takes whatever is newer, as those of 0.4 do."""
    at_pd = {"p": rule_set.version}
    for _ in range(3):
        report = Exchange({"p": rule_set.version}, newer_than({"p": rule_set}, at_pd), store_id=4)
        answer = pd.exchange(report, 0, has_heard_all=True)
        at_pd, rule_set = answer.versions, answer.newer.get("p", rule_set)
    assert (report.newer, answer.versions) == ({}, report.versions), "the store would ask without a pause"
    return rule_set


@pytest.mark.parametrize("time_ms", [15, 30])
def test_neither_side_of_a_fork_replaces_the_other(time_ms):
    pd = PdRuleSets(rows := Rows())
    change(pd, 10)
    copy = PdRuleSets(copied := Rows(rows))
    held, forked = change(pd, 20), change(copy, time_ms)
    assert (after_exchanges(copy, held), copy.all["p"]) == (held, forked)
    restarted = PdRuleSets(copied)
    with pytest.raises(PdError, match="settle"):
        change(restarted, 40)
    settled = change(restarted, 5, settles=True)
    assert after_exchanges(restarted, held) == after_exchanges(restarted, forked) == settled
    assert not PdRuleSets(copied).conflicting


@pytest.mark.parametrize("changes", [1, ANCESTORS_MAX + 5])
def test_a_side_that_is_only_behind_catches_up(changes):
    pd = PdRuleSets(rows := Rows())
    first, copy = change(pd, 10), PdRuleSets(Rows(rows))
    for number in range(changes):
        last = change(pd, 20 + number)
    assert after_exchanges(pd, first) == after_exchanges(copy, last) == copy.all["p"] == last


def test_the_release_before_reads_a_policy_and_its_own_are_taken():
    old = msgspec.defstruct("RuleSet", [("version", int), ("data", bytes)], array_like=True)
    stored = b"\x01\x95\x09\xc4\x01d\x92\x00\x05\xa1a\xa1c"
    assert dump_record(RuleSet(9, b"d", (0, 5), "a", "c")) == stored
    assert load_record(stored, old) == old(9, b"d")
    assert load_record(dump_record(old(9, b"d")), RuleSet).includes(7)


def test_conflicting_rights_allow_what_both_allow():
    one = Rights(True, {"a": Grant({b"a": True, b"b": True}, True), "b": Grant({b"": True})})
    other = Rights(True, {"a": Grant({b"a1": True, b"b": False, b"c": True})})
    assert narrowest(one, other).grants == {"a": Grant({b"a1": True, b"b": False})}
    assert narrowest(one, Rights()) == narrowest(Rights(), one) == one
