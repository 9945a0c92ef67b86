"""Finds the shortcuts that a case takes. Runs repeat exactly, so switching any other off would give the same run."""

from functools import cache

import pytest

from flaredb.client.core.txn import single_calls
from flaredb.client.core.txn.commit.forms import Candidate, Form
from flaredb.client.core.txn.reads import cached_reads, read_leases, single_reads
from flaredb.client.core.txn.shared.local_latches import LocalLatches
from flaredb.client.core.txn.shared.outcomes import Outcomes
from flaredb.client.core.txn.state.read_cache import ReadCache
from flaredb.store.txn import deciding


def is_true(result, *_):
    return result


def is_called(*_):
    return True


DECISIONS = [
    ("async_commit", Candidate, "allows", lambda result, _, form: result and form is Form.ASYNC),
    ("local_latches", LocalLatches, "join", lambda place, *_: place.blocked_at),
    ("local_latches", LocalLatches, "changed_since", lambda key, *_: key is not None),
    ("write_lock_waits", deciding, "command_waits", is_called),
    ("single_gets", single_calls, "_get_newest", is_called),
    ("single_gets", single_reads, "may_try", is_called),
    ("outcome_cache", Outcomes, "of", lambda ts, *_: ts is not None),
    ("read_cache", ReadCache, "get", is_true),
    ("read_cache", ReadCache, "page_at", is_true),
    ("read_cache", ReadCache, "add_count", is_called),
    ("read_cache", cached_reads, "_can_join", is_true),
    ("prefetched_keys", cached_reads, "_can_join", is_true),
    ("read_leases", read_leases, "_count_use", is_called),
]
"""A switch, a function through which it acts, and whether a result and its arguments show that it would have acted.
A switch that is not listed counts as always acting."""


@cache
def idle_switches(test, **arguments):
    """Run the case with all shortcuts, and return the switches that would change nothing in it."""
    idle = {name for name, *_ in DECISIONS}

    def spy(name, true, acts):
        def call(*given, **named):
            if acts(result := true(*given, **named), *given):
                idle.discard(name)
            return result

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name, owner, attribute, acts in DECISIONS:
            patch.setattr(owner, attribute, spy(name, getattr(owner, attribute), acts))
        test(**arguments, off=())
    return idle
