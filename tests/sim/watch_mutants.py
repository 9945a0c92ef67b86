"""Known bugs of watches, inserted as mutant.py does it."""

from dataclasses import replace
from unittest.mock import patch

from flaredb.client.core.txn import events
from flaredb.client.core.txn.watch import watching
from flaredb.sim.options import Workload
from flaredb.store.reads import serving
from flaredb.store.watches import applying, inheriting, record
from flaredb.txn import feed
from flaredb.txn.commits import ReadCommits, behind

from .mutant import Mutant
from .shapes import lean, with_clients, with_faults


def WATCHED(options):
    load = Workload(writers=1, once=0, pinned=0, think_ms=60, serializable=4, meetings=2, database_watchers=3)
    return replace(with_faults(merge_ms=1_000)(options), workload=load)


RAW_MERGES = lean(
    with_clients(with_faults(merge_ms=100, split_ms=250, order_ms=0), writers=3, hot_keys=10, watchers=8), 2
)


def _commits_below_what_was_read():
    true = serving.ts_read
    return [(serving, "ts_read", lambda command: 0 if isinstance(command, ReadCommits) else true(command))]


def _revision_behind_the_whole_transaction():
    true = events.encode_position
    return [(events, "encode_position", lambda cluster_id, position: true(cluster_id, behind(position[0])))]


def _regions_not_awaited():
    return [(watching, "_take_up_to", lambda changes, _: [changes.popleft() for _ in range(len(changes))])]


def _source_history_left_behind():
    true = record.merge_histories

    def merge_histories(*arguments):
        with patch.object(inheriting, "entries_from", lambda *_: ()):
            return true(*arguments)

    return [(record, "merge_histories", merge_histories)]


WATCH_MUTANTS = (
    *(
        Mutant(name, patches, 6, "the watch of", WATCHED, seconds=8)
        for name, patches in {
            "a watch that passes locks": lambda: [(feed.Feed, "_resolved_ts", lambda _, read, *__: read.max_version)],
            "commits below what a watch has read": _commits_below_what_was_read,
            "a watch that catches up without the index": lambda: [(feed.Feed, "_read_index", lambda *_: ())],
            "a watch without expiries": lambda: [(feed, "LOGICAL_BITS", 0)],
            "a range delete that no watch hears of": lambda: [(applying, "gap_in", lambda _: None)],
            "a watch that does not wait for all regions": _regions_not_awaited,
            "a revision behind the whole transaction": _revision_behind_the_whole_transaction,
        }.items()
    ),
    Mutant("a merge without the source's changes", _source_history_left_behind, 6, "saw", RAW_MERGES, seconds=5),
)
