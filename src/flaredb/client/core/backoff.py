"""Retry rules, one row per cause of failure: whether to retry, which replica to ask, how long to wait.

A region error says that the request was not applied, so writes are retried as freely as reads. After
UNDETERMINED_RESULT and after a lost response a write may have been applied (wire facts 3.5).
"""

from dataclasses import dataclass
from enum import Enum

from flaredb.model.outcomes import Cause


class Where(Enum):
    """Which replica the next attempt asks."""

    SAME = "the same replica"
    LEADER = "the leader named in the error, or else the next replica"
    NEXT = "the region's next replica"
    REGIONS = "the region given in the error, or else the one that PD names"
    ASK_PD = "the leader that PD names"


@dataclass(frozen=True, slots=True)
class Rule:
    """One row. The wait doubles from ``wait_ms_min`` up to ``wait_ms_max``; if both are 0, there is none."""

    where: Where
    wait_ms_min: int
    wait_ms_max: int
    first_is_free: bool = False
    """The first retry does not wait: the error itself, or PD, is likely to give the right route."""

    ends: bool = False
    """The call fails: no retry can succeed."""

    unknown: bool = False
    """The request may have been applied: a write fails, unless it may be applied twice."""

    drops_store: bool = False
    """Ask PD for the store's address again."""


_MISS = (2, 500)
RULES: dict[Cause, Rule] = {
    Cause.NOT_LEADER: Rule(Where.LEADER, *_MISS),
    Cause.REGION_NOT_FOUND: Rule(Where.ASK_PD, *_MISS, first_is_free=True),
    Cause.KEY_NOT_IN_REGION: Rule(Where.ASK_PD, *_MISS),
    Cause.EPOCH_NOT_MATCH: Rule(Where.REGIONS, *_MISS, first_is_free=True),
    Cause.SERVER_IS_BUSY: Rule(Where.SAME, 50, 1_000),
    Cause.STALE_COMMAND: Rule(Where.SAME, *_MISS, first_is_free=True),
    Cause.STORE_NOT_MATCH: Rule(Where.ASK_PD, *_MISS, drops_store=True),
    Cause.RAFT_ENTRY_TOO_LARGE: Rule(Where.SAME, 0, 0, ends=True),
    Cause.MAX_TIMESTAMP_NOT_SYNCED: Rule(Where.SAME, *_MISS),
    Cause.READ_INDEX_NOT_READY: Rule(Where.SAME, *_MISS),
    Cause.PROPOSAL_IN_MERGING_MODE: Rule(Where.SAME, *_MISS),
    Cause.DATA_IS_NOT_READY: Rule(Where.SAME, *_MISS),
    Cause.REGION_NOT_INITIALIZED: Rule(Where.NEXT, 2, 1_000),
    Cause.DISK_FULL: Rule(Where.SAME, 0, 0, ends=True),
    Cause.RECOVERY_IN_PROGRESS: Rule(Where.ASK_PD, 100, 1_000),
    Cause.FLASHBACK_IN_PROGRESS: Rule(Where.SAME, 0, 0, ends=True),
    Cause.FLASHBACK_NOT_PREPARED: Rule(Where.SAME, 0, 0, ends=True),
    Cause.IS_WITNESS: Rule(Where.NEXT, *_MISS),
    Cause.MISMATCH_PEER_ID: Rule(Where.ASK_PD, *_MISS),
    Cause.BUCKET_VERSION_NOT_MATCH: Rule(Where.ASK_PD, *_MISS),
    Cause.UNDETERMINED_RESULT: Rule(Where.ASK_PD, *_MISS, unknown=True),
    Cause.OTHER_REGION_ERROR: Rule(Where.NEXT, *_MISS),
    Cause.STORE_UNREACHABLE: Rule(Where.NEXT, 20, 500, drops_store=True),
    Cause.STORE_SLOW: Rule(Where.SAME, *_MISS),
    Cause.ANSWER_LOST: Rule(Where.NEXT, 2, 500, unknown=True),
    Cause.PD_UNREACHABLE: Rule(Where.ASK_PD, 50, 500),
    Cause.PD_ABSENT: Rule(Where.ASK_PD, 50, 500),
    Cause.REGION_UNKNOWN: Rule(Where.ASK_PD, 20, 500),
    Cause.PD_DENIES: Rule(Where.SAME, 0, 0, ends=True),
    Cause.OTHER_CLUSTER: Rule(Where.SAME, 0, 0, ends=True),
}
"""One row per cause; a test checks that none is missing."""

FIRST_CONTACT_TRIES = 4
"""A client that has never reached its cluster gives up after finding no PD at its addresses this many times."""

FIRST_CONTACT_MS_MAX = 5_000
"""The default timeout. With a longer one, a client or a call waits for its cluster to start instead."""

RECHECK_MS = 500
"""How long a call waits for PD while it still has a route to try."""

HINTS_MAX = 3
"""Follow this many leader hints in a row at once; after that, wait between attempts."""


def wait_ms(rule: Rule, tries_before: int, chance: float, asked_ms: int = 0) -> int:
    """How long to wait before the next attempt, in milliseconds.

    ``tries_before``: earlier failures for the same cause. ``chance``: a random number in [0, 1), which spreads clients
    that failed together over the upper half of the wait. ``asked_ms``: the wait that the server asked for; it is used
    as it is, up to ``wait_ms_max``.
    """
    if asked_ms:
        return min(asked_ms, rule.wait_ms_max)
    if rule.first_is_free:
        if not tries_before:
            return 0
        tries_before -= 1
    full_ms = min(rule.wait_ms_min << min(tries_before, 20), rule.wait_ms_max)
    return int(full_ms * (1 + chance) / 2)
