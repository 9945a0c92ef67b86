"""Known bugs of reads from followers, inserted as mutant.py does it."""

from flaredb.sim.application.accounts import Accounts
from flaredb.store.reads import read_index, rounds, serving
from flaredb.store.txn.read_times import ReadTimes

from .mutant import Mutant
from .shapes import application, only_calls, with_late_syncs

ACCOUNTS = application("accounts", replica_reads=True)
OVERTAKING = only_calls(Accounts, "update", "read_after_snapshot")
READING_TWICE = only_calls(Accounts, "update", "read_twice")
TOLD = "a snapshot changes|an earlier snapshot has more|not serializable| is lost"


def _keys_not_noted():
    true = read_index.run_read_index

    def run(store, peer, request, command):
        command.asked.keys.clear()
        true(store, peer, request, command)

    return [(serving, "run_read_index", run)]


def _index_not_awaited():
    true = rounds.confirm
    return [(rounds, "confirm", lambda peer, _index, requests: true(peer, peer.applied_index, requests))]


FOLLOWER_MUTANTS = tuple(
    Mutant(name, patches, 10, TOLD, shape, seconds=8, setup=setup)
    for name, patches, shape, setup in [
        (
            "a leader that does not note a follower's timestamps",
            lambda: [(ReadTimes, "note_verified", lambda *_: None)],
            ACCOUNTS,
            READING_TWICE,
        ),
        ("a leader that does not note a follower's gets", _keys_not_noted, ACCOUNTS, OVERTAKING),
        (
            "a read index beside a commit under way",
            lambda: [(read_index, "_awaits_commits", lambda *_: False)],
            with_late_syncs(ACCOUNTS),
            READING_TWICE,
        ),
        ("a follower that does not wait for its index", _index_not_awaited, with_late_syncs(ACCOUNTS), READING_TWICE),
    ]
)
