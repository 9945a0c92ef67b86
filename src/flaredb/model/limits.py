"""Limits of keys, log entries and clocks. Sizes in bytes, times in milliseconds."""

KIB = 1024
MIB = 1024 * KIB
GIB = 1024 * MIB

KEY_SIZE_BYTES_MAX = 8 * KIB
"""Longest user key; setting storage.max-key-size (wire facts 3.6)."""

ENTRY_SIZE_BYTES_MAX = 8 * MIB
"""Largest value that appending can make; default of the setting raftstore.raft-entry-max-size."""

ENTRY_ROOM_BYTES = 64 * KIB
"""What a log entry may have beyond that setting, for a key and framing. So every value can be written again."""

CLOCK_RATE_PERCENT = 5
"""Reads by lease are linearizable if no store's monotonic clock runs faster or slower than this."""


def lease_ms_max(election_ticks: int, tick_ms: int) -> int:
    """Longest lease, measured on the leader's clock; 0 or less: leases are impossible with these settings.

    A replica that answers a heartbeat votes for no other leader for ``election_ticks`` of its ticks. Two of them do not
    count: the first may come at once, and the replica's clock may jump ahead once by up to a tick. 1 ms covers
    rounding. The rest is scaled down, because the replica's clock may be too fast while the leader's is too slow.
    """
    promise_ms = (election_ticks - 2) * tick_ms - 1
    return promise_ms * (100 - CLOCK_RATE_PERCENT) // (100 + CLOCK_RATE_PERCENT)
