"""PD's record of how far its continuous backup has come (docs/design/backups.md#continuous).

A *log* is one unbroken series of files with the database's changes. It can restore nothing without its *base*, an
ordinary backup. The *follower* is the process that writes the log (backup/follower.py), not a role in Raft. Two may run
at once, as after a change of PD's leader. So the timestamps of a log only rise, and a report replaces the log only if
it names the present one as its predecessor.

Once PD knows a log, a follower *claims* each timestamp here before it writes up to it. Files beyond ``claimed_ts``
therefore show a *fork*: a copy of this cluster has written to the same location. ``written_ts`` is the end of the
files, and ``saved_ts`` is the same once the log has a base. ``earlier_ts`` is how far the logs before it can restore.
"""

from msgspec.structs import replace

from flaredb.pd.cluster.state import BACKUP_LOG_KEY, PdState
from flaredb.wire.pd_states import LogRecord, LogReport


def after_report(record: LogRecord, report: LogReport) -> LogRecord:
    """The record after a report. A report of another log is ignored, unless that log succeeds the present one."""
    if not report.log:
        return record
    if report.log != record.log:
        if report.previous != record.log:
            return record
        earlier_ts = max(record.saved_ts, record.earlier_ts)
        if report.earlier_ts is not None:  # the follower has looked at the files, and some may be gone
            earlier_ts = max(0, min(earlier_ts, report.earlier_ts))
        record = LogRecord(report.log, earlier_ts=earlier_ts)
    return replace(
        record,
        claimed_ts=max(record.claimed_ts, report.claimed_ts),
        written_ts=max(record.written_ts, report.written_ts),
        saved_ts=max(record.saved_ts, report.written_ts if report.has_base else 0),
    )


class BackupLog:
    """The saved record, and what this leader has heard."""

    def __init__(self, state: PdState) -> None:
        """Errors: StateCorrupted."""
        self._state = state
        self.record = state.read(BACKUP_LOG_KEY, LogRecord) or LogRecord()
        self.running = ""
        """The log that a follower has written to under this leader."""
        self.error = ""
        """Why the follower makes no progress; "": it does."""
        self.lock_ts = 0
        """With ``error``: the start_ts of the transaction whose lock the log waits for; 0: there is none."""
        self.is_followed = False
        """A follower has reported to this leader."""

    @property
    def saved_ts(self) -> int:
        """The last timestamp that a log can restore; 0: none."""
        return max(self.record.saved_ts, self.record.earlier_ts)

    def forget(self, keeps_claim: bool = False) -> None:
        """Count nothing as saved, so that the next follower begins a new log.

        ``keeps_claim``: keep the log's id and its claim, for a cluster that turns out to be a copy. Its follower may
        then go on with that log, and can still tell whether the original has written beyond the claim.
        """
        self.record = LogRecord(self.record.log, self.record.claimed_ts) if keeps_claim else LogRecord()
        self.running, self.error, self.lock_ts = "", "", 0
        self._state.put(BACKUP_LOG_KEY, self.record)

    def take(self, report: LogReport) -> LogRecord:
        """Save a follower's report."""
        self.is_followed = True
        record = after_report(self.record, report)
        if record != self.record:
            self.record = record
            self._state.put(BACKUP_LOG_KEY, record)
        if report.log and report.log == record.log:
            self.running, self.error, self.lock_ts = record.log, report.error, report.lock_ts
        elif report.error:
            self.error, self.lock_ts = report.error, report.lock_ts
        return record
