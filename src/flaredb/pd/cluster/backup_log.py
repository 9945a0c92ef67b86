"""What PD knows of its continuous backup (ADR 75)."""

from __future__ import annotations

from msgspec.structs import replace

from flaredb.pd.cluster.state import BACKUP_LOG_KEY, PdState
from flaredb.wire.pd_states import LogRecord, LogReport


def after_report(record: LogRecord, report: LogReport) -> LogRecord:
    """A new log is taken only from a follower that knew the present one."""
    if not report.log:
        return record
    if report.log != record.log:
        if report.previous != record.log:
            return record
        earlier_ts = max(record.saved_ts, record.earlier_ts)
        if report.earlier_ts is not None:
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
        """Why it does not get on; "": it does."""
        self.lock_ts = 0
        """See LogReport."""
        self.is_followed = False
        """A follower has reported to this leader."""

    @property
    def saved_ts(self) -> int:
        """The last timestamp that a log can restore; 0: none."""
        return max(self.record.saved_ts, self.record.earlier_ts)

    def forget(self, keeps_claim: bool = False) -> None:
        """Count nothing as saved. Without the claim, which shows a fork, the next follower begins a new log."""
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
