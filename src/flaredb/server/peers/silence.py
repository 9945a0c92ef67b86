"""Finds connections to other stores that are open but deliver nothing.

TCP needs long to notice, and never does if a proxy acknowledges the bytes. So the other store confirms that bytes
arrive, also in the middle of a frame. If the confirmations stand still, a new connection may help.
"""

from __future__ import annotations

POLLS_PER_ELECTION = 4
PATIENCE_POLLS = 8
SHORT_PATIENCE_POLLS = 3
"""For a data connection with no transfer to lose, while the store responds on the other one, and so has not paused."""

PATIENCE_ROUND_TRIPS = 8
"""On top of the polls: TCP may have to send a packet several times, and waits longer each time."""

FACTOR_MAX = 32


class SilenceWatch:
    """Watches one connection and its successors. It counts polls instead of time, so a pause of this process is no
    silence.

    Patience doubles with each connection that is given up: a store before 0.6 confirms only heartbeats, so a large
    frame on a slow network would never arrive otherwise. That of data connections must not, because writes would
    stand still all that time under a leader that keeps its office.
    """

    def __init__(self, *, doubles: bool = True) -> None:
        self._factor_max = FACTOR_MAX if doubles else 1
        self.silent_polls = 0
        self._echo: int | None = None
        self._confirmed = 0
        self._factor = 1

    def gives_up(self, echo: int | None, patience_polls: int = PATIENCE_POLLS) -> bool:
        """Poll the connection. ``echo`` changes with each confirmation; None: none is expected."""
        if echo is None or echo != self._echo:
            self._echo, self.silent_polls = echo, 0
            self._confirmed += 1
            if self._confirmed >= 2 * self._factor * patience_polls:
                self._factor = 1
            return False
        self.silent_polls += 1
        if self.silent_polls < self._factor * patience_polls:
            return False
        self.silent_polls = self._confirmed = 0
        self._factor = min(2 * self._factor, self._factor_max)
        return True
