"""Several members of PD on real ports: whom they name, and what a follower passes on."""

import asyncio
import contextlib
import gc
import json
import re
import shutil
import weakref
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import grpc
import pytest

from flaredb.client.runtime.driver import PD_TIMES
from flaredb.local.ports import PortPicker
from flaredb.model.cluster import RegionHeartbeat
from flaredb.model.errors import ConfigError
from flaredb.model.region import PeerRole
from flaredb.pd_member.membership import MEMBERS_MAX
from flaredb.pd_member.recovery import keep_one_member
from flaredb.pd_member.start import REGION_ID
from flaredb.rpc import channels
from flaredb.rpc.pd import PdClient, PdClientTimes, PdUnavailable
from flaredb.rpc.timestamps import Timestamps
from flaredb.server.pd import backup_worker, service
from flaredb.server.pd.copies import _has_new_addresses, site_of
from flaredb.server.pd.node import PdNode, open_engine
from flaredb.status.pd_http import Pd
from flaredb.wire.pd_members import MemberRecord
from flaredb.wire.services import ETCD_CLUSTER_METHODS, PD_METHODS
from tests.patience import HANG_S
from tests.server.pd_rig import PdRig, pd_node, until
from tests.silent_relay import SilentRelay

pytestmark = pytest.mark.thorough

QUICK = {"tick-interval": "50ms", "election-interval": "500ms"}


class Members:
    """Three nodes in one event loop."""

    def __init__(self, directory: Path) -> None:
        self._picker = PortPicker()
        self._ports: dict[str, tuple[int, int]] = {}
        self.choose_ports("pd1", "pd2", "pd3")
        self.nodes = {name: self.make(name, directory / name) for name in self._ports}

    def choose_ports(self, *names: str) -> None:
        self._ports |= {name: (self._picker.pick(), self._picker.pick()) for name in names}
        self._initial = ",".join(f"{name}=http://127.0.0.1:{peer}" for name, (_, peer) in self._ports.items())

    def make(self, name: str, directory: Path) -> PdNode:
        client, peer = self._ports[name]
        flags = {"name": name, "peer-urls": f"http://127.0.0.1:{peer}", "initial-cluster": self._initial}
        return pd_node(directory, f"127.0.0.1:{client}", **flags, **QUICK)

    def leader(self) -> PdNode | None:
        return next((node for node in self.nodes.values() if node.loop.serves), None)

    async def await_leader(self) -> PdNode:
        await until(lambda: self.leader() is not None)
        leader = self.leader()
        assert leader is not None
        return leader

    def followers(self) -> list[PdNode]:
        return [node for node in self.nodes.values() if not node.loop.leads]

    async def lose(self, node: PdNode) -> None:
        del self.nodes[node.settings.name]
        await node.stop()


@pytest.fixture
async def members(tmp_path: Path) -> AsyncIterator[Members]:
    group = Members(tmp_path)
    try:
        await asyncio.gather(*(node.start() for node in group.nodes.values()))
        await until(lambda: all(len(node.loop.member.members()) == 3 for node in group.nodes.values()))
        yield group
    finally:
        await asyncio.gather(*(node.stop() for node in group.nodes.values()))


@contextlib.asynccontextmanager
async def calling(node: PdNode) -> AsyncIterator[PdRig]:
    async with grpc.aio.insecure_channel(node.address) as channel:
        rig = PdRig(node, channel)
        rig.cluster_id = node.loop.cluster_id
        yield rig


async def ask(node: PdNode, name: str, **fields: Any) -> Any:
    async with calling(node) as rig:
        return await rig.raw(name, **fields)


async def test_every_member_names_the_leader_and_passes_calls_on(members: Members) -> None:
    leader = await members.await_leader()
    ids = set()
    for node in members.nodes.values():
        await until(lambda node=node: node.loop.leader() is not None)  # type: ignore[misc]
        named = await ask(node, "GetMembers")
        assert named.leader.name == leader.settings.name
        assert sorted(member.name for member in named.members) == ["pd1", "pd2", "pd3"]
        ids.add((await ask(node, "AllocID")).id)
    assert len(ids) == 3


async def test_another_member_goes_on_when_the_leader_is_gone(members: Members) -> None:
    first = await members.await_leader()
    before = (await ask(first, "AllocID")).id
    await members.lose(first)
    # Asked at once: the member holds the call until there is a new leader.
    after = await ask(members.followers()[0], "AllocID")
    assert after.id > before
    assert after.header.cluster_id == first.loop.cluster_id


async def test_a_member_that_is_stopped_hands_over(members: Members) -> None:
    first = await members.await_leader()
    await first.hand_over()
    assert not first.loop.leads
    assert await members.await_leader() is not first


async def test_a_member_that_leads_no_longer_frees_what_it_knew(
    members: Members, monkeypatch: pytest.MonkeyPatch
) -> None:
    looked = asyncio.Event()

    async def back_up_if_due(_worker: backup_worker.BackupWorker) -> None:
        looked.set()

    monkeypatch.setattr(backup_worker, "SETTLED_POLLS", 1)
    monkeypatch.setattr(backup_worker.BackupWorker, "back_up_if_due", back_up_if_due)
    async with calling(await members.await_leader()) as rig:
        await rig.report(await rig.bootstrap())
    await asyncio.wait_for(looked.wait(), HANG_S)
    first = await members.await_leader()
    history, regions = weakref.ref(first.loop.core.heat), weakref.ref(first.loop.core.regions)
    gc.disable()  # by itself, a server's collector comes to old objects only after hours
    try:
        await first.hand_over()
        await until(lambda: history() is None and regions() is None)
    finally:
        gc.enable()


async def test_a_member_that_lost_its_disk_has_no_vote(members: Members, tmp_path: Path) -> None:
    leader = await members.await_leader()
    gone, other = members.followers()
    await members.lose(gone)
    async with refused(members.make(gone.settings.name, tmp_path / "empty")):
        await members.lose(other)
        await until(lambda: not leader.loop.leads)
        with pytest.raises(grpc.aio.AioRpcError, match="no leader"):  # one vote of three is left
            await ask(leader, "AllocID")


async def test_a_member_on_an_older_copy_ends_however_often_it_is_started(members: Members, tmp_path: Path) -> None:
    """Otherwise it and a member that was away could decide alone, and forget what PD has acknowledged."""
    await members.await_leader()
    gone = members.followers()[0]
    name = gone.settings.name
    await members.lose(gone)
    shutil.copytree(tmp_path / name, tmp_path / "copy")
    again = members.nodes[name] = members.make(name, tmp_path / name)
    await again.start()
    await until(lambda: all(generation_of(node, again) == 2 for node in members.nodes.values()))
    await members.lose(again)
    for _ in range(3):
        async with refused(members.make(name, tmp_path / "copy")):
            pass


async def test_a_copy_of_a_running_member_is_recognised_later(members: Members) -> None:
    """Its generation grows while PD writes, on the leader and on others."""
    leader = await members.await_leader()
    for _ in range(3):
        for _ in range(MEMBERS_MAX + 1):
            await ask(leader, "AllocID", count=10_000)
        for node in members.nodes.values():
            await node._members._generation.renew()
    for node in members.nodes.values():
        await until(lambda node=node: all(generation_of(other, node) > 1 for other in members.nodes.values()))  # type: ignore[misc]


async def test_a_copy_of_two_members_does_not_dial_the_third_of_the_original(members: Members, tmp_path: Path) -> None:
    """That member would follow the copy's leader, and so would the original's stores and clients."""
    third = members.nodes["pd3"].loop.member.me.id
    await asyncio.gather(*map(members.lose, list(members.nodes.values())))
    members._ports.clear()
    members.choose_ports("pd1", "pd2")
    for name in members._ports:
        members.nodes[name] = members.make(name, shutil.copytree(tmp_path / name, tmp_path / f"{name}.copy"))
    await asyncio.gather(*(node.start() for node in members.nodes.values()))
    urls = {(f"http://{node.address}",) for node in members.nodes.values()}
    for node in members.nodes.values():
        await until(lambda node=node: urls <= {record.client_urls for record in node.loop.member.members()})
        with pytest.raises(PdUnavailable, match="is not known"):
            await node.loop.links._resolve(third)
        node.loop.links._initial = {}  # as after a restart without the list
        assert (await node.loop.links._resolve(third)).endswith(":0")


async def test_a_member_moves_to_a_new_peer_url_only_with_a_list_of_the_members(
    members: Members, tmp_path: Path
) -> None:
    """Otherwise copies that are started while the originals are down would take the original cluster over."""
    await until(lambda: all(at.site for node in members.nodes.values() for at in node.loop.member.members()))
    await asyncio.gather(*map(members.lose, list(members.nodes.values())))
    members.choose_ports("pd1")
    members._initial = ""
    copy = members.make("pd1", shutil.copytree(tmp_path / "pd1", tmp_path / "copy"))
    try:
        with pytest.raises(ConfigError, match="may be a copy") as refusal:
            await asyncio.wait_for(copy.start(), HANG_S)
    finally:
        await copy.stop()
    for name in "pd2", "pd3":  # at its former URL, a member needs no list
        members.nodes[name] = members.make(name, (tmp_path / name).rename(tmp_path / f"{name}.moved"))
    members._initial = re.search(r"such as (\S+);", str(refusal.value))[1]
    members.nodes["pd1"] = members.make("pd1", tmp_path / "copy")
    await asyncio.gather(*(node.start() for node in members.nodes.values()))
    url = members.nodes["pd1"].loop.member.me.peer_url
    await until(lambda: url in {at.peer_url for at in members.nodes["pd2"].loop.member.members()})


async def test_a_recovered_member_needs_no_list_at_a_new_peer_url(members: Members, tmp_path: Path) -> None:
    await until(lambda: all(at.site for node in members.nodes.values() for at in node.loop.member.members()))
    await asyncio.gather(*map(members.lose, list(members.nodes.values())))
    with contextlib.closing(open_engine(str((tmp_path / "pd1").rename(tmp_path / "moved") / "pd"))) as engine:
        keep_one_member(engine)
    members.choose_ports("pd1")
    members._initial = ""
    node = members.nodes["pd1"] = members.make("pd1", tmp_path / "moved")
    await node.start()
    assert [at.name for at in node.loop.member.members()] == ["pd1"]


def test_a_copy_at_the_path_of_the_original_has_another_site(tmp_path: Path) -> None:
    (original := tmp_path / "pd").mkdir()
    site = site_of(str(original))
    shutil.copytree(original.rename(tmp_path / "kept"), original)
    assert site_of(str(original)) != site


def test_a_member_whose_default_peer_port_was_in_use_has_not_moved(tmp_path: Path) -> None:
    former = MemberRecord(1, "pd1", "http://127.0.0.1:41723", ("http://127.0.0.1:41010",))
    assert not _has_new_addresses(pd_node(tmp_path, "127.0.0.1:41010").settings, former)
    assert _has_new_addresses(pd_node(tmp_path, "127.0.0.1:41020").settings, former)


async def test_members_move_one_by_one_and_all_at_once(members: Members, tmp_path: Path) -> None:
    def is_known_to_all() -> bool:
        urls = {(f"http://{node.address}",) for node in members.nodes.values()}
        seen = [{record.client_urls for record in node.loop.member.members()} for node in members.nodes.values()]
        return seen == [urls] * 3 and members.leader() is not None

    for names in (["pd1"], ["pd2"], ["pd3"], ["pd1", "pd2", "pd3"]):
        await asyncio.gather(*(members.lose(members.nodes[name]) for name in names))
        members.choose_ports(*names)
        for name in names:
            members.nodes[name] = members.make(name, (tmp_path / name).rename(tmp_path / f"{name}.moved"))
        await asyncio.gather(*(members.nodes[name].start() for name in names))
        await until(is_known_to_all)
        await asyncio.gather(*(members.lose(members.nodes[name]) for name in names))
        for name in names:
            members.nodes[name] = members.make(name, (tmp_path / f"{name}.moved").rename(tmp_path / name))
        await asyncio.gather(*(members.nodes[name].start() for name in names))
        await until(is_known_to_all)


async def test_the_first_client_of_a_moved_group_learns_of_a_member_in_each_quorum(
    members: Members, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that asks only the members that it was told would otherwise be lost with this leader."""
    monkeypatch.setattr(service, "leader_wait_seconds", lambda _wait_ms: HANG_S)
    names = [*members.nodes]
    await until(lambda: all(at.client_urls for node in members.nodes.values() for at in node.loop.member.members()))
    await asyncio.gather(*(members.lose(members.nodes[name]) for name in names))
    for name in names[:2]:
        members.nodes[name] = members.make(name, (tmp_path / name).rename(tmp_path / f"{name}.moved"))
    await asyncio.gather(*(node.start() for node in members.nodes.values()))
    named = await ask(await members.await_leader(), "GetMembers")
    assert {each.name for each in named.members if not each.client_urls[0].endswith(":0")} >= {*names[:2]}


def generation_of(seen_by: PdNode, node: PdNode) -> int:
    records = seen_by.loop.member.members()
    return next(record.generation for record in records if record.id == node.loop.member.me.id)


@contextlib.asynccontextmanager
async def refused(node: PdNode) -> AsyncIterator[None]:
    """Start a node, and wait until it would end its process because its data directory is no good."""
    ended: list[int] = []
    node._exit_process = ended.append
    starting = asyncio.create_task(node.start())
    try:
        await until(lambda: bool(ended))
        assert ended[0] == 2, "a supervisor would start it again"
        yield
    finally:
        starting.cancel()
        await asyncio.gather(starting, return_exceptions=True)
        await node.stop()


async def test_a_stream_to_a_follower_ends_with_not_leader(members: Members) -> None:
    await members.await_leader()
    async with calling(members.followers()[0]) as rig:
        stream = rig.stream("Tso")
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await stream.read()
        assert caught.value.code() is grpc.StatusCode.UNAVAILABLE
        assert "not leader" in str(caught.value.details())


async def test_a_stream_is_passed_on_if_the_client_asks_for_it(members: Members) -> None:
    """Java clients do, when they cannot reach the leader themselves."""
    leader = await members.await_leader()
    method = PD_METHODS["Tso"]
    async with calling(members.followers()[0]) as rig:
        call = rig.channel.stream_stream(method.path, method.request.SerializeToString, method.response.FromString)
        stream = call(timeout=HANG_S, metadata=[("pd-forwarded-host", f"http://{leader.address}")])
        for _ in range(2):
            await stream.write(method.request(header=rig.header(), count=3))
            assert (await stream.read()).count == 3


async def test_etcd_clients_see_all_members(members: Members) -> None:
    method = ETCD_CLUSTER_METHODS["MemberList"]
    async with calling(members.followers()[0]) as rig:
        call = rig.channel.unary_unary(method.path, method.request.SerializeToString, method.response.FromString)
        listed = (await call(method.request(), timeout=HANG_S)).members
    assert {member.name: list(member.clientURLs) for member in listed} == {
        name: [f"http://{node.address}"] for name, node in members.nodes.items()
    }


async def test_the_pages_of_a_follower_are_those_of_the_leader(members: Members) -> None:
    await members.await_leader()

    def read(path: str) -> Any:
        with urlopen(f"http://{members.followers()[0].address}{path}", timeout=HANG_S) as answer:
            return json.load(answer)

    cluster = await asyncio.to_thread(read, "/pd/api/v1/cluster")
    assert cluster["id"] == members.followers()[0].loop.cluster_id
    assert (await asyncio.to_thread(read, "/console/data/overview"))["stores"] == []


async def test_a_page_waits_while_leadership_moves(members: Members, monkeypatch: pytest.MonkeyPatch) -> None:
    """The member asked believes that another follower leads, which does not know of it."""
    leader = await members.await_leader()
    asked, other = members.followers()
    believed = [other.loop.member.me, leader.loop.member.me]

    async def wait_for_leader(_seconds: float) -> Any:
        return believed.pop(0) if len(believed) > 1 else believed[0]

    monkeypatch.setattr(asked.loop, "wait_for_leader", wait_for_leader)
    believed.insert(0, other.loop.member.me)  # the first look only decides whether to relay

    def read() -> Any:
        with urlopen(f"http://{asked.address}/pd/api/v1/cluster", timeout=HANG_S) as answer:
            return json.load(answer)

    assert (await asyncio.to_thread(read))["id"] == leader.loop.cluster_id
    assert believed == [leader.loop.member.me]


async def test_one_member_grows_to_three_by_joining(tmp_path: Path) -> None:
    picker = PortPicker()
    first = pd_node(tmp_path / "pd1", name="pd1", **QUICK)
    nodes = [first]
    try:
        await first.start()
        last = (await ask(first, "AllocID")).id
        for name in ("pd2", "pd3"):
            peer_url = f"http://127.0.0.1:{picker.pick()}"
            joining = {"join": f"http://{first.address}", "peer-urls": peer_url}
            nodes.append(pd_node(tmp_path / name, name=name, **joining, **QUICK))
            await nodes[-1].start()
        await until(lambda: voters(first) == 3 and len([r for r in first.loop.member.members() if r.name]) == 3)
        await nodes.pop(0).stop()
        assert (await ask(nodes[0], "AllocID")).id > last
    finally:
        await asyncio.gather(*(node.stop() for node in nodes))


def voters(node: PdNode) -> int:
    region = node.loop.member.store.peers[REGION_ID].region
    return sum(peer.role is PeerRole.VOTER for peer in region.peers)


async def test_members_are_removed_and_preferred_by_the_calls_of_pd_ctl(members: Members) -> None:
    leader = await members.await_leader()
    other, third = members.followers()

    def send(method: str, path: str, body: Any = None, to: PdNode = third) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = Request(f"http://{to.address}/pd/api/v1{path}", data, method=method)
        with urlopen(request, timeout=HANG_S) as answer:
            return json.load(answer)

    assert (await asyncio.to_thread(send, "GET", "/leader"))["name"] == leader.settings.name
    assert "submitted" in await asyncio.to_thread(send, "POST", f"/leader/transfer/{other.settings.name}")
    await until(lambda: members.leader() is other)
    await until(lambda: (known := third.loop.leader()) is not None and known.name == other.settings.name)
    preferred = await asyncio.to_thread(send, "POST", f"/members/name/{leader.settings.name}", {"leader-priority": 3})
    assert preferred == "success"
    await until(lambda: members.leader() is leader)
    ended: list[int] = []
    leader._exit_process = ended.append
    removed = await asyncio.to_thread(send, "DELETE", f"/members/name/{leader.settings.name}", to=leader)
    assert not ended, "it answers before it stops"
    assert removed == f"removed, pd: {leader.settings.name}"
    await until(lambda: len(third.loop.member.members()) == 2)
    await until(lambda: ended == [1])  # it stops by itself


async def test_an_idle_client_follows_when_the_only_member_is_replaced_at_once(tmp_path: Path) -> None:
    async with contextlib.AsyncExitStack() as stack:
        picker, ended = PortPicker(), []

        async def start(name: str, **flags: str) -> PdNode:
            flags["peer-urls"] = f"http://127.0.0.1:{picker.pick()}"
            node = pd_node(tmp_path / name, name=name, **flags, **QUICK)
            node._exit_process = ended.append
            stack.push_async_callback(node.stop)
            await node.start()
            return node

        old = await start("old")
        client = PdClient([old.address], PdClientTimes(refresh_ms=PD_TIMES.refresh_ms))
        stack.push_async_callback(client.close)
        await client.connect()
        new = await start("new", join=f"http://{old.address}")
        await until(lambda: voters(old) == 2)
        await asyncio.to_thread(Pd(old.address).delete, "/members/name/old")
        await old.stop()
        assert new.address in client.tracker.members
        assert await client.alloc_id()


async def test_a_caller_that_is_cut_off_from_the_leader_goes_through_a_follower_and_returns(members, monkeypatch):
    leader = await members.await_leader()
    async with calling(leader) as rig:
        first = await rig.bootstrap()
    async with SilentRelay(leader.address) as relay, contextlib.AsyncExitStack() as stack:
        monkeypatch.setattr(
            "flaredb.rpc.pd_channels.open_channel",
            lambda address, tls: channels.open_channel(relay.address if address == leader.address else address, tls),
        )
        pd = PdClient([leader.address], PdClientTimes(retry_window_ms=int(HANG_S * 1000), refresh_ms=50))
        stack.push_async_callback(pd.close)
        await pd.connect()
        pd.heartbeats.start(lambda: None)
        relay.freeze()
        before = await pd.min_ts()
        assert await pd.leader() != leader.address

        timestamps, got = Timestamps(pd), []
        stack.callback(timestamps.close)
        timestamps.ask(got.append, int(HANG_S * 1000))
        await until(lambda: got and pd.heartbeats.connects > 1)
        assert got[0] > before
        pd.heartbeats.send(RegionHeartbeat(first, first.peers[0], term=6))
        async with asyncio.timeout(HANG_S):
            while (await pd.get_region_by_id(first.id)).leader is None:
                await asyncio.sleep(0.01)

        relay.heal()
        await until(lambda: not pd.tracker.forwarders)
        assert await pd.leader() == (await members.await_leader()).address
