"""What a plan must know of a synchronous caller that a signal handler can interrupt (docs/design/txn.md#attempts)."""

from flaredb.client.core.txn.state.key_ranges import WriteSet

WRITES_MAX = 1_024
"""Once a handler has made more, it counts as having written every key."""

OVERTAKEN = "a signal handler or a finalizer has interrupted this call, and has written one of its keys"


class Caller:
    """The thread that waits for one call."""

    __slots__ = ("later_writes", "outer")

    def __init__(self, outer: Caller | None = None) -> None:
        self.outer = outer
        """That of the call which this one has interrupted."""

        self.later_writes: list[WriteSet] | None = None
        """None while it waits. Otherwise it is away, and these are the writes that its other calls have begun."""

    def note_write(self, writes: WriteSet) -> None:
        """Tell the calls that this one has interrupted of a write that it begins."""
        if (outer := self.outer) is not None:
            if (later := outer.later_writes) is not None:
                later.append(writes)
                if len(later) > WRITES_MAX:
                    later[:] = [WriteSet((), [(b"", b"")])]
            outer.note_write(writes)

    def is_overtaken(self, writes: WriteSet) -> bool:
        """True if these must not be sent now. They would overwrite later ones, although the caller may yet give up."""
        return any(writes.shared_key(later) is not None for later in self.later_writes or ())
