"""Known bugs that strike within seconds, so that CI can search for all of them in a few minutes."""

from __future__ import annotations

from dataclasses import replace

from flaredb.sim.options import SimOptions

from .mutant import Mutant

FREQUENT = {
    "a sync that does nothing": 0,
    "a vote that is not on disk": 0,
    "a term that is not on disk": 0,
    "an applied index behind its data": 0,
    "a follower's read that is not confirmed": 0,
    "a split whose states come apart": 0,
    "a long write that ends early": 8,
    "acknowledgements with an earlier sync": 1,
    "an epoch that is not compared when applied": 0,
    "a read of a region split meanwhile": 0,
    "swaps that do not see each other": 0,
    "KvCleanup rolls back an async commit": 0,
    "an abandoned async commit blocks readers": 1,
    "a timestamp fetched before it is asked for": 2,
    "readers that ignore a prewritten range delete": 4,
    "a condition beside a commit under way": 0,
    "a hot key's writes that miss each other": 1,
    "a leader that does not wait for PD": 0,
    "a leader that takes an earlier response of PD": 5,
    "a page beside a commit under way": 0,
    "a proposal confirmed by its index alone": 4,
    "a destroyed replica whose rows stay": 1,
    "a change of members applied twice": 0,
    "an old route that is served": 0,
    "a rollback without a record": 0,
    "a range delete takes a primary's record along": 0,
    "a prewrite over a newer commit": 0,
    "a read that does not see locks": 0,
    "a commit below a read": 0,
    "a read ahead of PD with a false signature": 11,
    "a commit ahead of PD": 0,
    "a read of a version newer than its snapshot": 0,
    "a read beside the commit that it should see": 0,
    "a repeated request that does not know its own commit": 46,
    "a lock over a newer commit": 0,
    "a restore that rolls back all locks": 0,
    "a segment without its last commit": 0,
    "a replayed range delete that deletes the puts of its transaction": 0,
    "versions expire by a clock that is ahead": 5,
    "long values do not expire": 1,
    "a newest read by an old timestamp": 0,
    "a commit after a lease has ended": 1,
    "garbage collection misses what expires": 0,
    "expiry by each replica's clock": 0,
    "expiry by the leader's clock": 2,
    "timestamps by PD's clock": 0,
    "a merge at the target's next version": 1,
    "first regions from one page": 0,
    "a first region that PD did not grant": 0,
    "write skew": 1,
    "a phantom behind the last row of a scan": 7,
    "reads validated below the commit timestamp": 1,
    "a stale read from the cache of an earlier transaction": 1,
    "a watch that passes locks": 0,
    "commits below what a watch has read": 1,
    "a watch that catches up without the index": 0,
    "a watch without expiries": 0,
    "a watch that does not wait for all regions": 0,
    "a revision behind the whole transaction": 1,
    "an add to a value from before the lock": 1,
    "an unchecked read that exempts the others": 1,
    "range records that are not stored": 0,
    "writes that a tombstone does not note": 0,
    "a write that loses the row under a tombstone": 1,
    "a watch that a range lock does not hold": 0,
    "a watch that misses a range delete": 0,
    "a tombstone that is collected too early": 0,
    "a get that is not remembered": 1,
    "a page that is not remembered": 2,
    "a batch that is not remembered": 2,
    "a list in a transaction that is not validated": 0,
    "a followed row that is not remembered": 0,
    "a followed row beside a commit under way": 0,
    "a leader that does not note a follower's timestamps": 0,
    "a leader that does not note a follower's gets": 1,
    "a read index beside a commit under way": 0,
    "a follower that does not wait for its index": 0,
    "an update_range that writes what it has scanned": 0,
    "a backup that overlooks range records": 0,
    "an insert that checks nothing": 0,
    "a safe point that is only in memory": 0,
    "a log entry without its safe point": 0,
    "pruning that keeps deleted keys": 0,
}
"""Each with a seed whose short run finds it now. After other changes, it may be a later one."""

SHORT_RUNS = 8


def short_run(mutant: Mutant, later: int = 0) -> SimOptions:
    """The beginning of that seed or a later one, without the wait for splits and moves."""
    return replace(mutant.options(FREQUENT[mutant.name] + later), seconds=2, splits_min=0, moves_min=0)
