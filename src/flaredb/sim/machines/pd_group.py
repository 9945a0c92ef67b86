"""The members of PD, and the calls that the simulator itself makes to them."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from flaredb.engine.memory import Keep
from flaredb.pd.cluster.messages import Call
from flaredb.pd.core import PdCore
from flaredb.pd.handlers import BOOTSTRAPPED
from flaredb.pd_member.member import PdMember
from flaredb.pd_member.messages import NOT_LEADING, TransferLeadership
from flaredb.sim.checks.invariants import Invariants
from flaredb.sim.machines.client import TIMED_OUT
from flaredb.sim.machines.pd_node import PORT, PdNode
from flaredb.sim.world import MS, Violation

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
        names = ["pd", *(f"pd{number}" for number in range(2, cluster.options.pd_members + 1))]
        self.addresses = tuple(f"{name}:{PORT}" for name in names)
        self.forget_promises()

        self.nodes = [PdNode(self, name) for name in names]
        self._asked: dict[str, int] = {}
        """Member that a caller asks first."""

        self.issued_ts = 0
        """The highest timestamp that any member has given out."""
        self.collected_ts = 0
        """Up to here versions may be gone: the highest GC safe point that PD was asked to set."""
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
            if not node.is_up:
                node.start()

    @property
    def core(self) -> PdCore | None:
        """PD's core on the member that led last; None if it does not lead any more.

        An earlier leader that is cut off may still have its core, with what it knew then.
        """
        term = max(self._leaders, default=0)
        leading = (node.member for node in self.nodes if node.member is not None and node.member.term == term)
        return next((member.core for member in leading), None)

    def leader_address(self) -> str:
        """Where clients reach the member that leads, or else the first one."""
        leads = [node.member is not None and node.member.is_leader for node in self.nodes]
        return self.addresses[leads.index(max(leads))]

    def die(self, keep: Callable[[], Keep], why: str) -> None:
        """End all processes."""
        for node in self.nodes:
            node.die(keep(), why)

    def on_new_core(self, node: PdNode, member: PdMember) -> None:
        """Called when a member begins to serve."""
        known = self._leaders.setdefault(member.term, node.name)
        if known != node.name:
            raise Violation(f"PD: {known} and {node.name} both serve in term {member.term}")
        self.cluster.invariants.after_pd_death()

    def on_note(self, note: Any) -> None:
        """Check that the cluster gets its first regions once."""
        self.bootstraps += note.event == BOOTSTRAPPED
        if self.bootstraps > 1:
            raise Violation("PD: the cluster is bootstrapped twice")

    def transfer(self) -> None:
        """Ask the leader to let another member lead."""
        for node in self.nodes:
            if node.member is not None and node.member.core is not None:
                node.loop.call_soon(self._begin, node, TransferLeadership(0), lambda _answer: None)

    # ------------------------------------------------ calls

    def ask_first(self, source: str, number: int) -> None:
        """Let the next call of ``source`` go to this member first."""
        self._asked[source] = number

    def call(self, source: str, call: Call, done: DONE, timeout_ms: int, may_act_late: bool = True) -> None:
        """Call PD from the process ``source``; ``done`` gets the answer, a PdError, or TIMED_OUT, once.

        The call enters behind PD's gRPC and HTTP services, so that it can be any call to any member.
        It may have its effect more than once, as with real clients that retry, and even after ``done``, unless
        ``may_act_late`` is false.
        """
        is_done = False
        attempts = asked = 0
        send = self.cluster.network.send_call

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

            def begin() -> None:
                if may_act_late or not is_done:
                    self._begin(node, call, lambda answer: send(node.name, source, lambda: answered(answer)))

            def arrive() -> None:
                if node.member is not None:
                    node.loop.call_soon(begin)
                elif len(self.nodes) > 1:
                    send(node.name, source, lambda: go_on(number))

            send(source, node.name, arrive)
            if len(self.nodes) > 1:
                self.world.after(SILENCE_MS * MS, lambda: go_on(number))

        def go_on(number: int) -> None:
            if number == attempts and not is_done:
                self._asked[source] = asked + 1
                self.world.after(RETRY_MS * MS, attempt)

        self.world.after(timeout_ms * MS, lambda: finish(TIMED_OUT))
        attempt()

    def _begin(self, node: PdNode, call: Any, done: DONE) -> None:
        node.server.loop.begin(call).add_done_callback(lambda future: done(future.result()))
