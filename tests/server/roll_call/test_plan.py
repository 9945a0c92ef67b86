"""Who tries which address in a roll call."""

from collections import Counter
from itertools import permutations
from random import Random

from flaredb.model.cluster import StoreMeta
from flaredb.server.roll_call.plan import Witnesses, member_targets, tried_by_member
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.roll_call import ServerId, Target


def tries(machines, members=()):
    """(witness, store, is it the peer address, is it padded), for stores numbered by their place in ``machines``."""
    stores = [StoreMeta(n, f"{at}:{n}", f"{at}:1{n}") for n, at in enumerate(machines)]
    plan = Witnesses(stores, members, 7)
    return [
        (at.id, to.server.id, to.is_peer_address, not to.is_small) for at in stores for to in plan.targets_of(at.id)
    ]


def test_every_address_is_tried_from_another_machine_and_every_link_in_both_directions():
    rng = Random(1)
    for _ in range(300):
        machines = rng.choices("abcdefg"[: rng.randint(1, 7)], k=rng.randint(2, 14))
        places = machines if len({*machines}) > 1 else range(len(machines))
        found = tries(machines)
        links = [
            (places[witness], places[seen]) for witness, seen, is_peer, is_padded in found if is_peer and is_padded
        ]
        if places is machines:
            assert sorted(links) == sorted(permutations({*places}, 2))
        wanted = {(n, is_peer) for n in range(len(machines)) for is_peer in (False, True)}
        assert {(seen, is_peer) for _, seen, is_peer, _ in found} >= wanted


def test_the_stores_of_a_machine_share_its_work():
    found = tries([f"m{n // 10}" for n in range(200)])
    assert max(Counter(witness for witness, *_ in found).values()) <= 4
    assert max(Counter(seen for _, seen, *_ in found).values()) <= 4


def test_padding_does_not_grow_with_the_stores_of_a_machine():
    member = Target(ServerId(7, 999, True), "pd:1")
    found = tries("abc" * 32, members=[member])
    assert sum(seen == 999 for _, seen, *_ in found) == 96
    assert sum(is_padded for *_, is_padded in found) == 3 * 4  # the member, two peer addresses and a client address
    assert len(tries("a" * 64)) == 2 * 64


def test_a_member_tries_its_own_urls_for_one_kind_of_client_and_the_remaining_ones_of_others():
    records = [MemberRecord(n, "", f"h{n}:1", (f"h{n}:2",), raw_url=f"localhost:{n}") for n in (1, 2)]
    members = [member_targets(record, 7, 8) for record in records]
    assert [target.address for target in tried_by_member(members[0], members)] == ["localhost:1", "h2:2", "h2:1"]


def test_a_member_has_a_target_for_each_of_its_urls():
    member = MemberRecord(5, "a", "http://h:1", ("http://h:2", "https://h:3"), raw_url="http://h:4", txn_url="h:5")
    assert [target.address for target in member_targets(member, 7, 8)] == ["h:2", "h:3", "h:4", "h:5", "h:1"]
