"""Refusals are told apart by codes. Where the protocol has none, the words that the last release goes by must stay."""

import pytest

from flaredb.client.core.retry import refused
from flaredb.model import errors, outcomes
from flaredb.pd_member.start import OUTDATED
from flaredb.rpc.admin import CommandRefused, RefusedForNow, StoreAdmin
from flaredb.rpc.errors import RpcError
from flaredb.rpc.kv_outcomes import outcome_of_status
from flaredb.txn.commands import PASSED_BY_GC
from flaredb.wire.http2 import Status


def test_the_words_that_the_last_release_looks_for():
    assert errors.OTHER_CLUSTER == "this store belongs to cluster"
    assert errors.IS_PD == "if this is the address of PD"
    assert errors.BEHIND_SAFE_POINT == "GC safe point"
    assert PASSED_BY_GC == "is too old: garbage collection has passed it"
    assert (outcomes.LIMITED, outcomes.PER_SECOND) == ("an operator has limited client ", " a second")
    assert OUTDATED == "is empty or an older copy"


def test_a_denied_key_is_told_from_a_denied_connection_in_any_words():
    assert refused(f"{errors.DENIED}no", b"k", 1)._is_outside_grants
    status = RpcError(Status.PERMISSION_DENIED, "may not read key", is_only_response=True)
    assert not refused(outcome_of_status(status, "RawGet", "store 1").message, b"k", 1)._is_outside_grants


@pytest.mark.parametrize(
    ("status", "kind"), [(Status.ABORTED, RefusedForNow), (Status.FAILED_PRECONDITION, CommandRefused)]
)
def test_a_temporary_refusal_has_a_status_of_its_own(monkeypatch, status, kind):
    monkeypatch.setattr("flaredb.rpc.admin.open_channel", lambda *_: None)
    assert type(StoreAdmin("store")._explain(RpcError(status, "no"))) is kind
