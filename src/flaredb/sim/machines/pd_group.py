"""The simulated members of PD, the messages between them, and calls to them over the simulated network."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.engine.memory import Keep
from flaredb.model.ids import StoreId
from flaredb.pd.cluster.messages import Call, Called
from flaredb.pd.core import PdCore
from flaredb.pd.handlers import BOOTSTRAPPED
from flaredb.pd_member.member import PdMember
from flaredb.pd_member.messages import NOT_LEADING, TransferLeadership
from flaredb.pd_member.start import InitialMember
from flaredb.sim.checks.invariants import Invariants
from flaredb.sim.machines.pd_calls import TIMED_OUT
from flaredb.sim.machines.pd_node import PdNode
from flaredb.sim.machines.pd_wire import call_over_wire
from flaredb.sim.machines.snapshots import cut_chunks
from flaredb.sim.world import MS, Violation
from flaredb.store.messages import (
    RaftReceived,
    SendSnapshot,
    SnapshotReceived,
    SnapshotSent,
    StoreUnreached,
)
from flaredb.wire.frames import decode_envelopes, encode_envelopes

if TYPE_CHECKING:
    from flaredb.sim.machines.cluster import SimCluster

DONE = Callable[[Any], None]
RETRY_MS = 20
SILENCE_MS = 500
"""A client asks another member if one does not answer for so long."""


class PdGroup:
    """All members of PD. Callers ask any of them, and go on to the next until one answers that leads."""

    def __init__(self, cluster: SimCluster) -> None:
        self.cluster = cluster
        self.world = cluster.world
        self._rng = self.world.rng("pd group")
        names = ["pd", *(f"pd{number}" for number in range(2, cluster.options.pd_members + 1))]
        self.initial = [InitialMember(name, f"http://{name}:2380") for name in names]
        self.forget_promises()

        self.nodes = [PdNode(self, name) for name in names]
        self._asked: dict[str, int] = {}
        """Member that a caller asks first."""

        self.failovers = 0
        self.bootstraps = 0
        """How often the cluster got its first regions."""

    def forget_promises(self) -> None:
        """Forget what members have promised each other, because the only one was restored from a backup."""
        self.invariants = Invariants(self.world, self.cluster.options.check_every)
        """Those of the region that the members share."""

        self._leaders: dict[int, str] = {}
        """Member that had a core, by term."""

    # ------------------------------------------------ processes

    def start(self) -> None:
        """Start every member that is down."""
        for node in self.nodes:
            if node.member is None:
                node.start()

    @property
    def core(self) -> PdCore | None:
        """PD's core on the member that led last; None if it does not lead any more.

        An earlier leader that is cut off may still have its core, with what it knew then.
        """
        term = max(self._leaders, default=0)
        leading = (node.member for node in self.nodes if node.member is not None and node.member.term == term)
        return next((member.core for member in leading), None)

    @property
    def signing_key(self) -> bytes:
        """The key that signs timestamps. Each leader has another."""
        return b"%d" % self.failovers

    def die(self, keep: Callable[[], Keep], why: str) -> None:
        """End all processes."""
        for node in self.nodes:
            node.die(keep(), why)

    def on_death(self, node: PdNode, why: str) -> None:
        """Called when a member has ended."""
        self.invariants.after_death(node)  # type: ignore[arg-type]
        self.cluster.on_pd_death(node, why)

    def on_new_core(self, node: PdNode, member: PdMember) -> None:
        """Called when a member begins to serve. Stores then connect to it and report their regions."""
        known = self._leaders.setdefault(member.term, node.name)
        if known != node.name:
            raise Violation(f"PD: {known} and {node.name} both serve in term {member.term}")
        self.failovers += 1
        self.cluster.invariants.after_pd_death()
        if len(self.nodes) > 1:
            for store in self.cluster.stores:
                self.cluster.network.send_call(node.name, store.name, store.link.pd.reconnect)

    def on_note(self, note: Any) -> None:
        """Check that the cluster gets its first regions once."""
        self.bootstraps += note.event == BOOTSTRAPPED
        if self.bootstraps > 1:
            raise Violation("PD: the cluster is bootstrapped twice")

    def transfer(self) -> None:
        """Ask the leader to let another member lead."""
        for node in self.nodes:
            if node.member is not None and node.member.core is not None:
                call: Any = TransferLeadership(0)
                node.submit(Called(("admin", lambda _answer: None), call))

    # ------------------------------------------------ between members

    def send_raft(self, source: PdNode, to_member: StoreId, frame: bytes) -> None:
        """Send one batch of envelopes. It is decoded at the target."""
        target = next((node for node in self.nodes if node.member and node.member.me.id == to_member), None)
        if target is None:
            source.submit(StoreUnreached(to_member))
            return
        self.world.trace(source.name, "send", f"{target.name} {len(frame)}")
        if not self.cluster.network.send_raft(
            source.name, target.name, lambda: target.submit(RaftReceived(decode_envelopes(frame)))
        ):
            source.submit(StoreUnreached(to_member))

    def send_snapshot(self, source: PdNode, effect: SendSnapshot) -> None:
        """Deliver a snapshot whole, or report that it could not be."""
        chunks = list(cut_chunks(effect.source.chunks()))
        effect.source.close()
        frame = encode_envelopes([effect.envelope])
        target = next((node for node in self.nodes if node.member and node.member.me.id == effect.to_store), None)

        def arrive() -> None:
            envelope = decode_envelopes(frame)[0]
            arrives = (
                target is not None
                and target.member is not None
                and not self.cluster.network.is_cut(source.name, target.name)
                and target.member.store.snapshot_refusal(envelope) is None
            )
            if arrives and target is not None:
                target.submit(SnapshotReceived(envelope, target.files.save(chunks)))
            source.submit(SnapshotSent(envelope.region_id, envelope.to_peer, arrives))

        source.later(int(self._rng.random() * 100 * MS), arrive)

    # ------------------------------------------------ calls

    def ask_first(self, source: str, number: int) -> None:
        """Let the next call of ``source`` go to this member first."""
        self._asked[source] = number

    def call(self, source: str, call: Call, done: DONE, timeout_ms: int) -> None:
        """Call PD from the process ``source``; ``done`` gets the answer, a PdError, or TIMED_OUT, once.

        A call may have its effect more than once, as with real clients that retry.
        """
        is_done = False
        attempts = asked = 0

        def finish(answer: Any) -> None:
            nonlocal is_done
            if not is_done:
                is_done = True
                done(answer)

        def attempt() -> None:
            nonlocal attempts, asked
            if is_done:
                return
            attempts += 1
            number = attempts
            asked = self._asked.get(source, 0)
            node = self.nodes[asked % len(self.nodes)]

            def answered(answer: Any) -> None:
                if answer is NOT_LEADING:
                    go_on(number)
                else:
                    finish(answer)

            def arrive() -> None:
                if node.member is not None:
                    node.submit(Called((source, answered), call_over_wire(call)))
                elif len(self.nodes) > 1:
                    self.cluster.network.send_call(node.name, source, lambda: go_on(number))

            self.cluster.network.send_call(source, node.name, arrive)
            if len(self.nodes) > 1:
                self.world.after(SILENCE_MS * MS, lambda: go_on(number))

        def go_on(number: int) -> None:
            if number == attempts and not is_done:
                self._asked[source] = asked + 1
                self.world.after(RETRY_MS * MS, attempt)

        self.world.after(timeout_ms * MS, lambda: finish(TIMED_OUT))
        attempt()
