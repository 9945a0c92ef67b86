"""Every seed that ever found a bug.

The code, and the options that a seed draws, have changed since, so the seeds run something else now.
The test that is named with a seed reproduces its bug without the simulator.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class KeptSeed:
    """A run of the simulator: ``flaredb sim --seed SEED --seconds SECONDS``."""

    seed: int
    seconds: int
    found: str
    """The bug that the seed found."""

    commit: str
    """The commit that fixed the bug; the seed fails on its parent."""

    replayed_by: str
    """The test that reproduces the bug without the simulator."""


KEPT_SEEDS = (
    KeptSeed(
        34,
        60,
        "a response to a message of an old term ended a probe: the leader kept sending entries that were compacted",
        "8da4351",
        "tests/raft/test_historic.py::test_an_answer_to_a_stale_message_does_not_end_a_probe",
    ),
    KeptSeed(
        5,
        60,
        "a new store got a region by a move before PD's list of first regions, which had it too: the store stopped",
        "a4d03bc",
        "tests/store/replicas/test_move.py::test_a_store_takes_a_region_that_was_moved_to_it_before_it_had_its_first_list",
    ),
    KeptSeed(
        30,
        60,
        "orders in the same step as a quorum check saw all replicas as inactive: promotions were always refused",
        "7c6f5df",
        "tests/store/replicas/test_move.py::test_a_quorum_check_in_the_same_step_makes_nobody_look_dead",
    ),
    KeptSeed(
        3127,
        40,
        "log entries that did not fit the cache were dropped before they were in the engine: the store stopped",
        "8a5f124",
        "tests/store/replication/test_raft_storage.py::test_what_does_not_fit_the_cache_is_there_before_it_is_written_and_after",
    ),
    KeptSeed(
        20001,
        60,
        "one of two voters was removed, and a power cut undid that on the other: the region never had a leader again",
        "9fedcb7",
        "tests/store/replicas/test_move.py::test_a_voter_that_lost_the_commit_of_a_removal_hears_of_it_from_the_tombstone",
    ),
    KeptSeed(
        6006512,
        20,
        "a leader reported a removal to PD and lost it in a crash: one of two members was deleted, none could lead",
        "fa99359",
        "tests/store/replicas/test_move_removed.py::test_pd_hears_of_a_change_once_it_is_durable",
    ),
    KeptSeed(
        8004157,
        20,
        "a hibernating follower missed its leader's wake-up message and was removed: its replica was never deleted",
        "25240a2",
        "tests/store/hibernation/test_hibernation.py::test_a_replica_that_was_removed_in_its_sleep_hears_of_it_from_pd",
    ),
    KeptSeed(
        2081026,
        60,
        "a commit that was proposed before a leader was lost was reported as failed, and is there",
        "a276b30",
        "tests/client/core/txn/test_plans.py::test_a_commit_without_an_answer_is_undetermined",
    ),
    KeptSeed(
        12263040,
        4,
        "PD forgot the epoch of a region that a report had replaced, and took an older report of it into the hole",
        "1e2a14cd",
        "tests/pd/test_region_tree.py::test_a_late_report_is_stale_also_in_a_hole_and_after_a_split",
    ),
    KeptSeed(
        12263066,
        4,
        "a commit that had waited for locks got a timestamp below the one from which its ttls counted",
        "be3163db",
        "tests/client/core/txn/commit/test_late_commits.py::test_a_commit_that_waits_for_locks_is_not_earlier_than_the_start_of_its_ttls",
    ),
    KeptSeed(
        81025,
        5,
        "a new leader of PD took the regions on its disk for unconfirmed, and replaced one by an older report",
        "542efc76",
        "tests/pd/test_restored.py::test_a_region_that_nobody_confirms_gives_way_to_what_is_reported",
    ),
    KeptSeed(
        81030,
        5,
        "a dead process's heartbeat arrived after a partition, and PD stopped the restarted store as a copy",
        "4a7f9c55",
        "tests/pd/test_store_identity.py::test_a_heartbeat_from_before_a_restart_may_arrive_long_after_it_but_only_once",
    ),
    KeptSeed(
        720092,
        5,
        "a slow new leader of PD took seconds to notice that it was crowded, while returning clients timed out",
        "486b4f1f",
        "tests/server/pd/test_timestamp_proxies.py::test_a_full_pd_needs_few_requests_to_notice_a_lasting_queue",
    ),
    KeptSeed(
        720149,
        5,
        "seconds after an election, clients with short time limits all searched for PD's leader and swamped it",
        "2c3fd569",
        "tests/rpc/test_proxy_hedging.py::test_impatient_clients_of_a_slow_pd_search_only_if_their_proxy_is_silent",
    ),
    KeptSeed(
        720201,
        5,
        "clients expected their proxies to be quicker than a slow PD, and all hedged at once",
        "636a9d2a",
        "tests/rpc/test_proxy_hedging.py::test_impatient_clients_of_a_slow_pd_hedge_only_if_their_proxy_fails_them",
    ),
)
