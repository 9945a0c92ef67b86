"""Members join, are promoted, leave, and are preferred."""

from flaredb.engine.memory import MemoryEngine
from flaredb.model.region import PeerRole
from flaredb.pd.cluster.messages import AllocIds, PdBusy, PdError
from flaredb.pd_member.messages import AddMember, PutMember, RemoveMember, SetPriority, TransferLeadership
from flaredb.pd_member.start import REGION_ID, begin_joining, read_local_member
from flaredb.wire.pd_members import LocalMember, MemberRecord
from tests.pd_member.rig import Group, Node


def join(group: Group, name: str) -> Node:
    """Add a member and start it. Returns when it is a voter."""
    record = group.ask(AddMember(f"http://{name}:2380"))
    assert isinstance(record, MemberRecord), record
    first = read_local_member(group.nodes[0].engine)
    assert first is not None
    engine = MemoryEngine()
    begin_joining(engine, LocalMember(first.group_id, record.id))
    node = Node(group, name, engine)
    group.nodes.append(node)
    group.run_until(lambda: role_of(group, record.id) is PeerRole.VOTER)
    assert node.member is not None
    assert group.ask(PutMember(node.member.me)) is None
    return node


def role_of(group: Group, member_id: int) -> PeerRole | None:
    leader = group.await_leader().member
    assert leader is not None
    meta = next((peer for peer in leader.store.awake[REGION_ID].region.peers if peer.id == member_id), None)
    return meta.role if meta else None


def test_one_member_grows_to_three_and_survives_the_first() -> None:
    group = Group(1)
    last = group.ask(AllocIds(7))
    for name in ("pd2", "pd3"):
        join(group, name)
    group.nodes[0].crash()
    assert group.ask_surely(AllocIds(1)) > last
    leader = group.await_leader().member
    assert leader is not None
    assert sorted(record.name for record in leader.members()) == ["pd1", "pd2", "pd3"]


def test_a_distant_member_gets_its_vote_although_the_log_never_rests() -> None:
    group = Group(1)
    group.timestamp()
    group.delay_ms = lambda _source, _target: 150
    join(group, "pd2")


def test_of_two_members_that_join_at_once_one_has_to_ask_again() -> None:
    """It was told so, but as a refusal, and ended."""
    group = Group()
    leader = group.await_leader()
    tokens = [group.send(leader, AddMember(f"http://{name}:2380")) for name in ("pd4", "pd5")]
    group.run_until(lambda: set(tokens) <= set(group.answers))
    first, second = (group.answers[token] for token in tokens)
    assert isinstance(first, MemberRecord)
    assert isinstance(second, PdBusy)
    group.run_until(lambda: isinstance(group.ask(AddMember("http://pd5:2380")), MemberRecord))


def test_a_removed_member_stops() -> None:
    group = Group()
    leader = group.await_leader()
    gone = next(node for node in group.nodes if node is not leader)
    assert gone.member is not None
    assert group.ask(RemoveMember(gone.member.me.id)) is None
    group.run_until(lambda: gone.fatal)
    assert "removed from PD" in gone.fatal
    assert group.ask(AllocIds(1)) > 0
    assert isinstance(group.ask(RemoveMember(gone.member.me.id)), PdError)


def test_the_last_member_stays() -> None:
    group = Group(1)
    member = group.await_leader().member
    assert member is not None
    assert "last member" in group.ask(RemoveMember(member.me.id)).message


def test_leadership_goes_where_it_is_sent_and_then_to_the_highest_priority() -> None:
    group = Group()
    first = group.await_leader()
    others = [node for node in group.nodes if node is not first]
    assert others[0].member is not None
    assert others[1].member is not None
    group.ask(TransferLeadership(others[0].member.me.id))
    group.run_until(lambda: group.leader() is others[0])
    assert group.ask(SetPriority(others[1].member.me.id, 5)) is None
    group.run_until(lambda: group.leader() is others[1])
