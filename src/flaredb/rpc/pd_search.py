"""One search for PD's leader. A member that does not answer delays it only for a moment (docs/design/clients.md)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from flaredb.model.pd_errors import PdAbsent, PdClusterMismatch, PdDenied, PdError, PdRefused, PdUnavailable

STAGGER_S = 0.25
"""If a member has not answered after this time, the next one is asked as well."""

FORWARD_AFTER_S = 1.0
"""If the leader has not responded after this time, followers are asked to forward a call to it."""


class Membership(NamedTuple):
    """What a member says of PD."""

    leader: tuple[str, ...]
    """The leader's addresses; not empty."""

    addresses: tuple[str, ...]
    """Those of all members."""

    is_forwarded: bool = False
    """The member does not lead, but the leader has responded through it."""


class LeaderSearch:
    """Asks members until one names itself as the leader, or all have answered or failed.

    Followers may still name a leader that is frozen, so they are asked again while any answer is missing. A follower
    is used only once it has forwarded a call, which neither a dead leader nor a frozen one would answer.
    """

    def __init__(
        self,
        ask: Callable[[str], Awaitable[Membership]],
        probe: Callable[[str, str], Awaitable[object]],
        members: Sequence[str],
        has_forwarder: Callable[[], bool],
    ) -> None:
        """``probe`` makes a call through a follower to a leader. ``members``: the addresses that PD named last; empty
        if it has never answered. While the caller ``has_forwarder``, the leader gets all its time to respond."""
        self._ask = ask
        self._probe = probe
        self._has_forwarder = has_forwarder
        self._probed: set[tuple[str, str]] = set()
        self._probes: dict[asyncio.Task[Membership | PdError], str] = {}
        self._members = members
        self._outcomes: dict[str, Membership | PdError] = {}
        self._asking: dict[asyncio.Task[Membership | PdError], str] = {}

    async def run(self, addresses: Sequence[str]) -> tuple[str, Membership]:
        """The address to use, and what it said. ``addresses`` are tried in their order. Errors: PdError."""
        wanted, now_s = list(addresses), asyncio.get_running_loop().time
        forward_s = now_s() + FORWARD_AFTER_S
        try:
            while (missing := [address for address in wanted if address not in self._outcomes]) or self._probes:
                if unasked := [address for address in missing if address not in self._asking.values()]:
                    self._begin(unasked[0], 0)
                tasks = [*self._asking, *self._probes]
                done, _ = await asyncio.wait(tasks, timeout=STAGGER_S, return_when=asyncio.FIRST_COMPLETED)
                for task in done.intersection(self._asking):
                    address = self._asking.pop(task)
                    outcome = self._outcomes[address] = task.result()
                    if isinstance(outcome, Membership):
                        if address in outcome.leader:
                            return address, outcome
                        wanted.insert(0, outcome.leader[0])
                    self._begin(address, STAGGER_S)
                for task in done.intersection(self._probes):
                    address = self._probes.pop(task)
                    if isinstance(outcome := task.result(), Membership):
                        if outcome.is_forwarded or address in outcome.leader:
                            return address, outcome
                        wanted.insert(0, outcome.leader[0])
                        self._outcomes.pop(outcome.leader[0], None)
                self._probe_followers(is_late=now_s() >= forward_s and not self._has_forwarder())
            return self._without_leader()
        finally:
            for task in (*self._asking, *self._probes):
                task.cancel()
            await asyncio.gather(*self._asking, *self._probes, return_exceptions=True)

    def _probe_followers(self, is_late: bool) -> None:
        """Try one follower at a time, so that a forwarder, which is asked first, stays in use."""
        for address, reported in self._outcomes.items():
            if not self._probes and isinstance(reported, Membership) and reported.addresses != reported.leader:
                of_leader = self._outcomes.get(reported.leader[0])
                is_unreached = is_late if of_leader is None else isinstance(of_leader, PdUnavailable)
                if is_unreached and (address, reported.leader[0]) not in self._probed:
                    self._probed.add((address, reported.leader[0]))
                    self._probes[asyncio.create_task(self._forwarded(address, reported))] = address

    async def _forwarded(self, address: str, reported: Membership) -> Membership | PdError:
        try:
            await self._probe(address, reported.leader[0])
            now = await self._ask(address)  # the response may be that of a new leader, which can be reached
        except PdError as error:
            return error
        return now._replace(is_forwarded=now.leader == reported.leader)

    def _begin(self, address: str, delay_s: float) -> None:
        self._asking[asyncio.create_task(self._outcome(address, delay_s))] = address

    async def _outcome(self, address: str, delay_s: float) -> Membership | PdError:
        await asyncio.sleep(delay_s)
        try:
            return await self._ask(address)
        except PdError as error:
            return error

    def _without_leader(self) -> tuple[str, Membership]:
        errors: dict[str, PdError] = {}
        for address, outcome in self._outcomes.items():
            if isinstance(outcome, PdError):
                errors[address] = outcome
            elif outcome.addresses == outcome.leader:
                return address, outcome  # a single PD may advertise an address that cannot be reached from here
        text = "; ".join(map(str, errors.values())) or "PD's members do not agree on their leader"
        if len(errors) < len(self._outcomes):
            raise PdUnavailable(text)
        is_gone = all(isinstance(error, PdAbsent | PdClusterMismatch) for error in errors.values())
        for address, error in errors.items():
            # Another cluster at the address of a former member says nothing about this one.
            if isinstance(error, PdClusterMismatch) and (is_gone or address in self._members or not self._members):
                raise error
        denials = [error for error in errors.values() if isinstance(error, PdDenied)]
        if denials and all(isinstance(error, PdDenied | PdAbsent) for error in errors.values()):
            raise denials[0]
        if all(isinstance(error, PdRefused) for error in errors.values()):
            raise next(iter(errors.values()))
        raise (PdAbsent if is_gone else PdUnavailable)(text)
