"""Known bugs that strike within seconds, but that only the checks at the end of a run find."""

from __future__ import annotations

from dataclasses import replace

from flaredb.sim.options import SimOptions

from .mutant import Mutant

FREQUENT = {
    "a follower's read that is not confirmed",
    "an old route that is served",
    "a commit below a read",
    "a read of a version newer than its snapshot",
    "a restore that rolls back all locks",
    "a segment without its last commit",
    "versions expire by a clock that is ahead",
    "long values do not expire",
    "a newest read by an old timestamp",
    "a commit after a lease has ended",
    "garbage collection misses what expires",
    "a generation that is not on disk",
    "write skew",
    "a phantom behind the last row of a scan",
    "reads validated below the commit timestamp",
    "a store that finds every range unchanged",
    "a stale read from the cache of an earlier transaction",
    "a version that is learned once",
    "an add to a value from before the lock",
    "a counter that was read and is not checked",
    "a counter that only serializable reads check",
    "conditions that always hold",
    "a repeated conditional write",
    "an insert that checks nothing",
}


def short_run(mutant: Mutant) -> SimOptions:
    """The beginning of its first seed, without the wait for splits and moves."""
    return replace(mutant.options(mutant.first_seed), seconds=2, splits_min=0, moves_min=0)
