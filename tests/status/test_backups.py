"""What is said about backups."""

import pytest

from flaredb.status.facts import BackupFacts
from flaredb.status.verdict import Level, judge
from tests.status.cluster_facts import cluster

HOUR_S = 3_600.0


@pytest.mark.parametrize(
    ("facts", "sentence"),
    [
        (BackupFacts(), ""),
        (BackupFacts(5 * HOUR_S), "Newest backup: 5 h ago."),
        (BackupFacts(None, "/b"), "There is no backup yet; the next begins now."),
        (BackupFacts(HOUR_S, "/b", 23 * HOUR_S), "Newest backup: 60 min ago; the next begins in 23.0 h."),
        (BackupFacts(HOUR_S, "/b", 0, 120), "Newest backup: 60 min ago; the next has been running for 2 min."),
    ],
)
def test_the_newest_and_the_next_are_named(facts: BackupFacts, sentence: str) -> None:
    verdict = judge(cluster(backups=facts))
    assert verdict.backup_sentence == sentence
    assert not verdict.notes


@pytest.mark.parametrize(
    ("facts", "lost"),
    [
        (BackupFacts(is_known=True), "everything: there is no backup"),
        (BackupFacts(None, "/b", is_known=True), "everything. There is no backup yet"),
        (BackupFacts(5 * HOUR_S, is_known=True, database_loss_s=5 * HOUR_S), "the writes of the last 5 h."),
        (
            BackupFacts(5 * HOUR_S, "/b", is_known=True, window_s=HOUR_S, database_loss_s=2),
            "the last 2 s of the database.",
        ),
        (
            BackupFacts(5 * HOUR_S, "/b", is_known=True, window_s=HOUR_S, database_loss_s=2, has_raw=True),
            "the last 2 s of the database, and 5 h of raw data.",
        ),
    ],
)
def test_it_says_what_a_disaster_would_lose(facts, lost):
    verdict = judge(cluster(backups=facts))
    assert verdict.backup_sentence.startswith(f"A disaster now would lose {lost}")
    assert (verdict.level, verdict.notes) == (Level.HEALTHY, ())


@pytest.mark.parametrize(
    ("trouble", "note"),
    [
        ({"log_error": "no space left"}, "makes no progress: no space left."),
        ({"log_lacks_base": True}, "only once its base"),
        ({"database_loss_s": 600}, "is 10 min behind."),
    ],
)
def test_a_continuous_backup_in_trouble_is_a_note(trouble, note):
    verdict = judge(cluster(backups=BackupFacts(HOUR_S, "/b", is_known=True, window_s=HOUR_S, **trouble)))
    assert note in verdict.notes[0]
    assert verdict.level == (Level.DEGRADED if "log_error" in trouble else Level.HEALTHY)


def test_a_failure_degrades_the_cluster() -> None:
    verdict = judge(cluster(backups=BackupFacts(None, "/b", 600, error="no space left")))
    assert verdict.notes[0].startswith("The last backup to /b failed: no space left.")
    assert verdict.notes[0].endswith("flaredb ctl config set backup-place /b")
    assert verdict.sentence.startswith("Degraded: backups fail")


def test_a_fork_degrades_the_cluster() -> None:
    verdict = judge(cluster(backups=BackupFacts(forked_place="/b")))
    assert verdict.level == Level.DEGRADED
    assert verdict.notes[0].startswith("The history in /b has forked")


@pytest.mark.parametrize(("place", "word"), [("", "''"), ("/every night", "'/every night'")])
def test_the_command_that_acknowledges_a_fork_keeps_the_schedule(place, word):
    (note,) = judge(cluster(backups=BackupFacts(place=place, forked_place="/by-hand"))).notes
    assert note.endswith(f"your --db or --pd: flaredb ctl config set backup-place {word}")
