"""PD members in one process: the real cores on engines in memory, joined by a network in a list."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from flaredb.engine.memory import MemoryEngine
from flaredb.pd.cluster.config import PdConfig
from flaredb.pd.cluster.messages import Answer, Call, Called, TakeTimestamps
from flaredb.pd.cluster.messages import Note as PdNote
from flaredb.pd_member.config import GroupConfig
from flaredb.pd_member.member import PdMember
from flaredb.pd_member.messages import NOT_LEADING, Effect, Input
from flaredb.pd_member.start import InitialMember, begin_with, read_local_member
from flaredb.store.messages import (
    Fatal,
    Note,
    PurgeRange,
    RaftReceived,
    RangePurged,
    SendRaft,
    SendSnapshot,
    SnapshotReceived,
    SnapshotSent,
    Sync,
    SyncDone,
)
from flaredb.wire.pd_members import MemberRecord
from tests.pd.helpers import WALL_MS
from tests.store.harness import cut_chunks
from tests.store.kept_snapshots import KeptSnapshots

GROUP = GroupConfig(tick_ms=100, election_ms=1_000)


class Node:
    """One member, with its disk. ``member`` is None while it is down."""

    def __init__(self, group: Group, name: str, engine: MemoryEngine) -> None:
        self.name = name
        self.engine = engine
        self.files = KeptSnapshots()
        self.inbox: list[Input] = []
        self.wall_ms = 0
        """How far its clock is ahead."""
        self.stalled_until_ms = 0
        self.fatal = ""
        self.member: PdMember | None = None
        self._group = group
        self.start()

    def start(self) -> None:
        local = read_local_member(self.engine)
        assert local is not None
        url = f"http://{self.name}:2379"
        me = MemberRecord(local.member_id, self.name, f"http://{self.name}:2380", (url,))
        rng = Random(f"{self.name}{self._group.now_ms}")
        group = self._group
        self.member = PdMember(group.config, group.times, me.id, self.engine, rng, group.now_ms, self.files)
        self.member.me = me

    def crash(self) -> None:
        assert self.member is not None
        self.member.close()
        self.member = None
        self.inbox.clear()
        self.engine = self.engine.crash(Random(1), "synced")


class Group:
    """Steps every live member in turn. ``drop(from, to)`` decides what the network loses."""

    def __init__(self, count: int = 3, config: PdConfig | None = None, times: GroupConfig = GROUP) -> None:
        self.now_ms = 1_000
        self.config = config or PdConfig()
        self.times = times
        self.drop: Callable[[str, str], bool] = lambda _source, _target: False
        self.delay_ms: Callable[[str, str], int] = lambda _source, _target: 0
        self._in_flight: list[tuple[int, Node, Sequence[Input]]] = []
        self.stall_ms: Callable[[], int] = lambda: 0
        """How long the next member whose turn it is has to wait for a CPU."""
        self.answers: dict[Any, Any] = {}
        self.notes: list[PdNote | Note] = []
        self._tokens = 0
        names = [f"pd{number}" for number in range(1, count + 1)]
        initial = [InitialMember(name, f"http://{name}:2380") for name in names]
        self.nodes: list[Node] = []
        for name in names:
            engine = MemoryEngine()
            begin_with(engine, initial, "token", name)
            self.nodes.append(Node(self, name, engine))

    def live(self) -> list[tuple[Node, PdMember]]:
        return [(node, node.member) for node in self.nodes if node.member is not None and not node.fatal]

    def find(self, store_id: int) -> Node | None:
        return next((node for node, member in self.live() if member.me.id == store_id), None)

    def round(self, advance_ms: int = 5) -> None:
        self.now_ms += advance_ms
        for due_ms, target, arrived in self._in_flight:
            if due_ms <= self.now_ms and target.member is not None:
                target.inbox += arrived
        self._in_flight = [each for each in self._in_flight if each[0] > self.now_ms]
        for node, member in self.live():
            if node.stalled_until_ms <= self.now_ms:
                node.stalled_until_ms = self.now_ms + self.stall_ms()
            if node.stalled_until_ms > self.now_ms:
                continue
            inputs, node.inbox = node.inbox, []
            if inputs or member.next_deadline_ms() <= self.now_ms:
                for effect in member.step(self.now_ms, WALL_MS + self.now_ms + node.wall_ms, inputs):
                    self._perform(node, effect)

    def run_until(self, condition: Callable[[], Any], limit_ms: int = 20_000) -> Any:
        deadline_ms = self.now_ms + limit_ms
        while not (result := condition()):
            assert self.now_ms < deadline_ms, "the condition did not come true in time"
            self.round()
        return result

    def leader(self) -> Node | None:
        """The member that serves, if there is just one."""
        serving = [node for node, member in self.live() if member.core is not None]
        return serving[0] if len(serving) == 1 else None

    def await_leader(self) -> Node:
        node = self.run_until(self.leader)
        assert isinstance(node, Node)
        return node

    def send(self, node: Node, call: Any) -> int:
        """Pass a call to a member; the token under which ``answers`` will have the result."""
        self._tokens += 1
        node.inbox.append(Called(self._tokens, call))
        return self._tokens

    def ask(self, call: Any, node: Node | None = None) -> Any:
        """The leader's answer."""
        token = self.send(node or self.await_leader(), call)
        self.run_until(lambda: token in self.answers)
        return self.answers[token]

    def ask_surely(self, call: Call) -> Any:
        """The answer of whichever member leads in the end."""
        while (answer := self.ask(call)) is NOT_LEADING:
            self.round()
        return answer

    def timestamp(self) -> tuple[int, int]:
        stamp = self.ask_surely(TakeTimestamps(1))
        return stamp.physical_ms, stamp.logical

    def _perform(self, node: Node, effect: Effect) -> None:
        if isinstance(effect, SendRaft):
            self._deliver(node, effect.to_store, [RaftReceived([envelope]) for envelope in effect.envelopes])
        elif isinstance(effect, Sync):
            node.engine.sync()
            node.inbox.append(SyncDone(effect.sequence))
        elif isinstance(effect, Answer):
            assert effect.token not in self.answers, "answered twice"
            self.answers[effect.token] = effect.result
        elif isinstance(effect, SendSnapshot):
            target, chunks = self.find(effect.to_store), cut_chunks(effect)
            if target is not None:
                target.inbox.append(SnapshotReceived(effect.envelope, target.files.save(chunks)))
            sent = SnapshotSent(effect.envelope.region_id, effect.envelope.to_peer, target is not None)
            node.inbox.append(sent)
        elif isinstance(effect, PurgeRange):
            node.inbox.append(RangePurged(effect.region_id, effect.cf))
        elif isinstance(effect, PdNote | Note):
            self.notes.append(effect)
        elif isinstance(effect, Fatal):
            node.fatal = effect.reason

    def _deliver(self, source: Node, store_id: int, inputs: Sequence[Input]) -> None:
        target = self.find(store_id)
        if target is not None and not self.drop(source.name, target.name):
            if delay_ms := self.delay_ms(source.name, target.name):
                self._in_flight.append((self.now_ms + delay_ms, target, inputs))
            else:
                target.inbox += inputs
