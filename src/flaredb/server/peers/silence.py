"""Finds connections to other stores that are open but deliver nothing.

TCP needs long to notice, and never does if a proxy acknowledges the bytes. So the other store confirms that bytes
arrive, also in the middle of a frame. If the confirmations stand still, a new connection may help.

This is a failure detector by timeout, with exponential backoff. The signal is the number of polls in a row without a
new confirmation. It counts polls instead of time, so that a pause of this process is no silence. A connection is given
up after ``factor * (PATIENCE_POLLS + PATIENCE_ROUND_TRIPS * round trip / poll interval)`` of them, for a round trip of
at most an election timeout (link.py). The factor begins at 1, and doubles with each connection that is given up. It
returns to 1 once a connection has had confirmations at twice as many polls as its timeout has.
"""

POLLS_PER_ELECTION = 4
"""By default that is a poll every 0.2 s, which is how often the receiver confirms that bytes arrive.

See docs/design/leaders.md#peer-protocol.
"""

PATIENCE_POLLS = 8
"""Two election timeouts."""

SHORT_PATIENCE_POLLS = 3
"""For a data connection with no transfer to lose, while the store responds on the other one, and so has not paused.
It is less than an election timeout."""

PATIENCE_ROUND_TRIPS = 8
"""On top of the polls: TCP may have to send a packet several times, and waits longer each time."""

FACTOR_MAX = 32
"""By default the longest timeout is then 51 s."""


class SilenceWatch:
    """Counts the silent polls of one connection and its successors."""

    def __init__(self, *, doubles: bool = True) -> None:
        """``doubles``: back off, as control connections do. With a fixed timeout, a link that is slower than
        that would never deliver anything.

        Data connections keep a fixed timeout. Their leader's heartbeats still arrive, so no election ends the wait,
        and each longer timeout would be a longer pause of its writes.
        """
        self._factor_max = FACTOR_MAX if doubles else 1
        self.silent_polls = 0
        self._echo: int | None = None
        self._confirmed = 0
        """The polls with a confirmation since the last connection was given up."""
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
