"""R7. Leases and clocks (tikv 964, tikv 14518): a lease that lives as long as the promise it rests on, a leader that
does not notice how long it stood still, clocks of different speed, or one that goes back.
"""

from contextlib import AbstractContextManager
from itertools import permutations
from typing import Any
from unittest.mock import patch

import pytest

from flaredb.raft import reads as raft_reads
from tests.raft import test_lease
from tests.scenarios.promises import breaks
from tests.store.reads import test_lease as store_leases
from tests.store.reads import test_paused_machine
from tests.store.reads.lease_mutants import MUTANTS


def lease_as_long_as_the_promise() -> AbstractContextManager[Any]:
    """The lease lasts a tick longer than a tick less than the election timeout."""
    whole = raft_reads.in_lease

    def in_lease(r: Any) -> bool:
        r.ticks -= 1
        try:
            return whole(r)
        finally:
            r.ticks += 1

    return patch.object(raft_reads, "in_lease", in_lease)


@pytest.mark.parametrize("order", list(permutations((1, 2, 3))))
def test_r07_a_lease_ends_a_tick_before_the_promises_it_rests_on(order: tuple[int, ...]) -> None:
    test_lease.test_a_lease_ends_before_any_quorum_may_elect_another(order)


def test_r07_without_that_tick_a_lease_outlives_a_promise() -> None:
    replay = test_lease.test_a_lease_ends_before_any_quorum_may_elect_another
    breaks(lambda: replay((2, 3, 1)), lease_as_long_as_the_promise, "may_elect")


# ------------------------------------------------ stores, whose leases are counted by a clock


def test_r07_a_store_that_stood_still_answers_no_read_by_its_lease() -> None:
    store_leases.test_a_leader_that_stood_still_reads_by_a_round()
    test_paused_machine.test_nor_a_lone_get()


def test_r07_without_the_clients_clock_it_reads_what_was_overwritten() -> None:
    breaks(test_paused_machine.test_nor_a_lone_get, MUTANTS["lease_by_the_own_clock_alone"], "b'old' is")


@pytest.mark.thorough
def test_r07_leases_allow_for_clocks_of_different_speed() -> None:
    store_leases.test_no_other_leader_is_elected_while_a_lease_is_valid_though_clocks_differ()


@pytest.mark.parametrize("longer", ["lease_without_a_margin_for_drift", "lease_as_long_as_the_election_timeout"])
def test_r07_without_that_allowance_two_leaders_read(longer: str) -> None:
    replay = store_leases.test_no_other_leader_is_elected_while_a_lease_is_valid_though_clocks_differ
    breaks(replay, MUTANTS[longer], r"two leaders read after \d+ ms")


def test_r07_a_clock_that_goes_back_by_an_hour_ends_leases_and_no_process() -> None:
    store_leases.test_a_clock_that_goes_back_makes_every_lease_void()


def test_r07_without_that_a_lease_is_kept_though_nobody_knows_how_old_it_is() -> None:
    replay = store_leases.test_a_clock_that_goes_back_makes_every_lease_void
    breaks(replay, MUTANTS["lease_kept_when_the_clock_goes_back"], "assert not True")
