"""Finds connections to other stores that are open but deliver nothing.

TCP needs long to notice, and never does if a proxy acknowledges the bytes. But each heartbeat of a store confirms the
last one that it received. If the confirmations stand still, a new connection may help.
"""

from __future__ import annotations

PATIENCE_LOOKS = 4
PATIENCE_LOOKS_MAX = 128
LOOKS_PER_ELECTION = 2


class SilenceWatch:
    """Watches the connections to one store. It counts looks instead of time, so a pause of this process is no silence.

    Patience doubles with each connection that is given up: on a slow network a large frame may need longer, and would
    never arrive otherwise.
    """

    def __init__(self) -> None:
        self._echo: int | None = None
        self._silent = 0
        self._confirmed = 0
        self._patience = PATIENCE_LOOKS

    def gives_up(self, echo: int | None) -> bool:
        """Take a look. ``echo`` changes with each confirmation; None: none is expected."""
        if echo is None or echo != self._echo:
            self._echo, self._silent = echo, 0
            self._confirmed += 1
            if self._confirmed >= 2 * self._patience:
                self._patience = PATIENCE_LOOKS
            return False
        self._silent += 1
        if self._silent < self._patience:
            return False
        self._silent = self._confirmed = 0
        self._patience = min(2 * self._patience, PATIENCE_LOOKS_MAX)
        return True
