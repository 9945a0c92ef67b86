"""Who tries which address in a roll call."""

from collections import Counter
from itertools import permutations
from random import Random

from flaredb.model.cluster import StoreMeta, StoreProcess
from flaredb.server.roll_call.plan import Witnesses, member_targets
from flaredb.wire.pd_members import MemberRecord


def tries(machines, older=()):
    """(witness, store, whether it is the peer address), for stores numbered by their place in ``machines``."""
    releases = ["0.9.0" if n in older else "0.10.0" for n in range(len(machines))]
    stores = [
        StoreMeta(n, f"{at}:{n}", f"{at}:1{n}", process=StoreProcess(1, 1, releases[n]))
        for n, at in enumerate(machines)
    ]
    plan = Witnesses(stores, 7)
    return [(at.id, target.server.id, target.is_peer_address) for at in stores for target in plan.targets_of(at.id)]


def test_every_address_is_tried_from_another_machine_and_every_link_in_both_directions():
    rng = Random(1)
    for _ in range(300):
        machines = rng.choices("abcdefg"[: rng.randint(1, 7)], k=rng.randint(2, 14))
        older = {n for n in range(len(machines)) if rng.random() < rng.choice((0, 0.5))}
        places = machines if len({*machines}) > 1 else range(len(machines))
        able = {at for n, at in enumerate(places) if n not in older}
        found = tries(machines, older)
        assert not older & {witness for witness, _, _ in found}
        links = {(places[witness], places[seen]) for witness, seen, is_peer in found if is_peer}
        assert links == {pair for pair in permutations({*places}, 2) if pair[0] in able}
        wanted = {(n, is_peer) for n, at in enumerate(places) if able - {at} for is_peer in (False, True)}
        assert {(seen, is_peer) for _, seen, is_peer in found} >= wanted


def test_the_stores_of_a_machine_share_its_work():
    found = tries([f"m{n // 10}" for n in range(200)])
    assert max(Counter(witness for witness, _, _ in found).values()) <= 4
    assert max(Counter(seen for _, seen, _ in found).values()) <= 4


def test_a_member_has_a_target_for_each_of_its_urls():
    member = MemberRecord(5, "a", "http://h:1", ("http://h:2", "https://h:3"), raw_url="http://h:4", txn_url="h:5")
    assert [target.address for target in member_targets(member, 7, 8)] == ["h:2", "h:3", "h:4", "h:5", "h:1"]
