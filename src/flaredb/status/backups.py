"""What there is to say about backups. Pure."""

from flaredb.status.facts import BackupFacts
from flaredb.status.words import about, ago

LATE_S = 60
"""A continuous backup that is further behind gets a note."""


def backup_sentence(facts: BackupFacts) -> str:
    """What a disaster would lose, the newest backup, and the next that PD makes; "" if PD does not say."""
    return " ".join(filter(None, (_loss_sentence(facts), _schedule_sentence(facts))))


def _loss_sentence(facts: BackupFacts) -> str:
    database_s, raw_s = facts.database_loss_s, facts.newest_s_ago
    if not facts.is_known:
        return ""
    if database_s is None:
        advice = "" if facts.place else ": there is no backup (flaredb ctl config set backup-place PLACE)"
        return f"A disaster now would lose everything{advice}."
    if database_s == raw_s:
        return f"A disaster now would lose the writes of the last {ago(database_s)}."
    raw = "all raw data" if raw_s is None else f"{ago(raw_s)} of raw data"
    return f"A disaster now would lose the last {ago(database_s)} of the database{f', and {raw}' * facts.has_raw}."


def _schedule_sentence(facts: BackupFacts) -> str:
    if facts.newest_s_ago is None and not facts.place:
        return ""
    newest = "There is no backup yet" if facts.newest_s_ago is None else f"Newest backup: {ago(facts.newest_s_ago)} ago"
    if not facts.place:
        return f"{newest}."
    if facts.runs_for_s is not None:
        return f"{newest}; the next has been running for {ago(facts.runs_for_s)}."
    return f"{newest}; the next begins {f'in {about(facts.next_in_s)}' if facts.next_in_s else 'now'}."


def log_note(facts: BackupFacts) -> str:
    """Why the continuous backup does not protect the last seconds; "" if it does, or is off."""
    if facts.log_error:
        return f"The continuous backup to {facts.place} makes no progress: {facts.log_error.rstrip('.')}."
    if facts.log_lacks_base:
        return "The continuous backup protects new commits only once its base backup is complete."
    if facts.window_s and (facts.database_loss_s or 0) > LATE_S:
        return f"The continuous backup is {ago(facts.database_loss_s or 0)} behind."
    return ""


def backup_note(facts: BackupFacts) -> str:
    """Why PD's backups fail; "" if they do not."""
    return f"The last backup to {facts.place} failed: {facts.error.rstrip('.')}." if facts.error else ""


def backup_troubles(facts: BackupFacts, is_log_held: bool) -> list[str]:
    """For the verdict's sentence. ``is_log_held``: a hold tells of the log's trouble."""
    troubles = ["backups fail"] if facts.error or (facts.log_error and not is_log_held) else []
    return troubles + ["the history of backups has forked"] * bool(facts.forked_place)


def restore_troubles(facts: BackupFacts) -> list[str]:
    """For the verdict's sentence."""
    number = len(facts.unfinished_restores)
    return [f"{number} restores are unfinished" if number > 1 else "a restore is unfinished"] if number else []


def restore_notes(facts: BackupFacts) -> list[str]:
    """What to do about each unfinished restore."""
    return [
        f"The restore of {each} is unfinished, so rows may be missing, and their backups are refused. If it is no "
        'longer running, repeat it with --replace, or give it up with "flaredb backup abandon".'
        for each in facts.unfinished_restores
    ]
