"""One search for PD's leader. A member that does not answer delays it only for a moment (ADR 51)."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from flaredb.model.pd_errors import PdAbsent, PdClusterMismatch, PdDenied, PdError, PdRefused, PdUnavailable

STAGGER_S = 0.25
"""If a member has not answered after this time, the next one is asked as well."""


class Membership(NamedTuple):
    """What a member says of PD."""

    leader: tuple[str, ...]
    """The leader's addresses; not empty."""

    addresses: tuple[str, ...]
    """Those of all members."""


class LeaderSearch:
    """Asks members until one names itself as the leader, or all have answered or failed.

    Followers may still name a leader that is frozen, so they are asked again while any answer is missing.
    """

    def __init__(self, ask: Callable[[str], Awaitable[Membership]], members: Sequence[str]) -> None:
        """``members``: the addresses that PD named last; empty if it has never answered."""
        self._ask = ask
        self._members = members
        self._outcomes: dict[str, Membership | PdError] = {}
        self._asking: dict[asyncio.Task[Membership | PdError], str] = {}

    async def run(self, addresses: Sequence[str]) -> tuple[str, Membership]:
        """The address to use, and what it said. ``addresses`` are tried in their order. Errors: PdError."""
        wanted = list(addresses)
        try:
            while missing := [address for address in wanted if address not in self._outcomes]:
                if unasked := [address for address in missing if address not in self._asking.values()]:
                    self._begin(unasked[0], 0)
                done, _ = await asyncio.wait(self._asking, timeout=STAGGER_S, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    address = self._asking.pop(task)
                    outcome = self._outcomes[address] = task.result()
                    if isinstance(outcome, Membership):
                        if address in outcome.leader:
                            return address, outcome
                        wanted.insert(0, outcome.leader[0])
                    self._begin(address, STAGGER_S)
            return self._without_leader()
        finally:
            for task in self._asking:
                task.cancel()
            await asyncio.gather(*self._asking, return_exceptions=True)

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
