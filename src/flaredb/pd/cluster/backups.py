"""When PD makes backups, by the settings backup-* of [schedule]."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from flaredb.model.timestamps import LOGICAL_BITS
from flaredb.pd.cluster.backup_log import BackupLog
from flaredb.pd.cluster.live_settings import LiveSettings
from flaredb.pd.cluster.messages import ConfirmPlace, EndBackup, ReportHistory, ReportLog, SetTimeline
from flaredb.pd.cluster.state import BACKUP_KEY, TIMELINE_KEY, PdState
from flaredb.pd.cluster.timekeeping import Timekeeper
from flaredb.pd.cluster.tso import TimestampOracle
from flaredb.wire.pd_states import CLAIMS_MAX, BackupRecord, BackupWriter, LogRecord, TimelineRecord

RETRY_MS = 10 * 60_000
"""Time after a failure until the next attempt, if no backup is due earlier."""

BASE_RETRY_MS = 30_000
"""The same while a continuous backup has no base."""

SUNDAY_MS = 3 * 86_400_000
"""Intervals count from the first Sunday of unix time."""

ERROR_CHARACTERS_MAX = 500


class BackupSchedule:
    """The end of the newest backup, and with that the time of the next one.

    Only a backup that has ended is saved. So when PD's leader changes during one, the next leader makes it anew.
    """

    def __init__(
        self,
        state: PdState,
        settings: LiveSettings,
        tso: Callable[[], TimestampOracle],
        time: Timekeeper,
        on_forget: Callable[[], None],
    ) -> None:
        """``on_forget`` is called when the backups so far no longer count. Errors: StateCorrupted."""
        self._time, self._on_forget = time, on_forget
        self._state = state
        self._settings = settings
        self._tso = tso
        self._newest = state.read(BACKUP_KEY, BackupRecord) or BackupRecord()
        self.log = BackupLog(state)
        self._own = state.read(TIMELINE_KEY, TimelineRecord) or TimelineRecord()

    @property
    def timeline(self) -> str:
        """See TimelineRecord."""
        return self._own.timeline

    @property
    def forked_ts(self) -> int:
        """Above all timestamps that were issued before the last fork was found; 0: none was."""
        return self._own.branch and self._own.branch + (1 << LOGICAL_BITS)

    @property
    def forked_place(self) -> str:
        """See TimelineRecord."""
        return self._own.forked_place

    def error(self, cluster_id: int) -> str:
        """Why scheduled backups fail; "": they do not. A copy knows that before it has tried one."""
        if self.newest.error or not (self.place and self._own.is_copy):
            return self.newest.error
        return (
            "this directory was copied or moved, and the location belongs to another copy of it: choose another "
            f"location, or, if this copy replaces the other for good, delete {self.place}/owners/{cluster_id}"
        )

    @property
    def has_used_place(self) -> bool:
        """Whether the location must exist. A leader of 0.4 has saved only how its backups ended."""
        newest = self.newest
        return self.place == self._own.used_place or bool(newest.ended_at_ms and (newest.log or not newest.error))

    def writer(self, cluster_id: int, wall_ms: int) -> BackupWriter:
        """What a process needs to know to write backups."""
        record, own = self.log.record, self._own
        since = (
            max(0, self._tso().offset.physical_ms(wall_ms - self.window_ms)) << LOGICAL_BITS if self.window_ms else 0
        )
        log = record.log, record.claimed_ts, since, own.is_copy
        is_competitor = own.forked_place or own.left_place
        acknowledged_ts = 0 if is_competitor else max(own.acknowledged_ts, own.branch)  # 0.6 has saved no time
        history = own.branch, own.claims, acknowledged_ts, own.ancestors
        return BackupWriter(cluster_id, own.timeline, self.has_used_place, *(log + history))

    @property
    def window_ms(self) -> int:
        """How long the continuous backup keeps every moment; 0: PD makes none."""
        return self._settings.schedule.backup_window_ms if self.place else 0

    @property
    def running_log(self) -> str:
        """The log of which a backup that begins now is a base; "": none."""
        return self.log.running if self.window_ms else ""

    @property
    def place(self) -> str:
        """Where to back up to; "": PD makes no backups."""
        return self._settings.schedule.backup_place

    @property
    def newest(self) -> BackupRecord:
        """How the newest backup at this place ended; empty if none did."""
        return self._newest if self._newest.place == self.place else BackupRecord()

    def next_ms(self, wall_ms: int) -> int | None:
        """Unix milliseconds when the next backup begins; in the past if it is due. None: PD makes none."""
        next_ms, newest = self.scheduled_ms(wall_ms), self.newest
        if next_ms is None or not self.running_log or self.log.record.saved_ts:
            return next_ms
        if newest.log != self.running_log:
            return 0
        # A backup that the log has passed, and that is no base by then, never becomes one.
        retry_ms = newest.ended_at_ms + BASE_RETRY_MS
        is_passed = self._tso().offset.unix_ms(self.log.record.written_ts >> LOGICAL_BITS) > retry_ms
        return min(next_ms, retry_ms) if newest.error or is_passed else next_ms

    def scheduled_ms(self, wall_ms: int) -> int | None:
        """The same, if no continuous backup needed a base."""
        interval_ms = self._settings.schedule.backup_interval_ms
        ended_ms = self.newest.ended_at_ms
        if not self.place:
            return None
        if not ended_ms or ended_ms > wall_ms + interval_ms:  # it ended while the clock was wrong
            return 0
        hours, _, minutes = self._settings.schedule.backup_time.partition(":")
        first_ms = SUNDAY_MS + (int(hours) * 60 + int(minutes)) * 60_000
        regular_ms = ended_ms + interval_ms - (ended_ms - first_ms) % interval_ms
        return min(regular_ms, ended_ms + RETRY_MS) if self.newest.error else regular_ms

    def table(self) -> dict[type, Callable[[Any], Any]]:
        """The handlers of its calls."""
        return {
            EndBackup: self._end,
            ReportLog: self._take_report,
            ReportHistory: self._take_history,
            SetTimeline: self._set_timeline,
            ConfirmPlace: self._confirm_place,
        }

    def _end(self, call: EndBackup) -> None:
        self._save_newest(BackupRecord(call.place, self._time.time_ms, call.error[:ERROR_CHARACTERS_MAX], call.log))
        if not call.error:
            self._save_own(is_copy=False)

    def _take_report(self, call: ReportLog) -> LogRecord:
        if call.report.log:
            if self._own.is_copy:  # the location was handed over, so a refused backup is repeated at once
                self._save_newest(BackupRecord())
            self._save_own(used_place=self.place, is_copy=False)
        return self.log.take(call.report)

    def _take_history(self, call: ReportHistory) -> None:
        report = call.report
        if report.forked_place and report.branch == self._own.branch:
            self._forget()
            branch = max(self._now_ts(), report.branch + 1)
            self._save_own(branch=branch, forked_place=report.forked_place[:ERROR_CHARACTERS_MAX])
        if report.claim:
            self._save_own(claims=tuple(sorted({*self._own.claims, report.claim})[-CLAIMS_MAX:]))
        if report.ancestors:
            self._save_own(ancestors=report.ancestors)

    def _now_ts(self) -> int:
        tso = self._tso()  # its last timestamp may be as old as a disk image
        return max(tso.physical_ms, tso.offset.physical_ms(self._time.time_ms)) << LOGICAL_BITS

    def _set_timeline(self, call: SetTimeline) -> None:
        if self.timeline not in ("", call.timeline):
            self._forget(keeps_claim=True)
            self._save_own(is_copy=True)
        self._save_own(timeline=call.timeline)

    def _confirm_place(self, call: ConfirmPlace) -> None:
        if call.place != self.place:
            return
        if found_in := self.forked_place or self._own.left_place:
            if call.place.rstrip("/") == found_in.rstrip("/") or (self.forked_place and not call.is_changed):
                self._save_own(forked_place="", left_place="", acknowledged_ts=self._now_ts())
            else:  # a copy that leaves does not replace the original
                self._save_own(forked_place="", left_place=found_in)
        self._save_own(used_place=self.place, is_copy=False)
        if call.is_empty and self.newest.ended_at_ms:
            self._forget()
        else:
            self.retry()

    def retry(self) -> None:
        """Have a backup that has failed repeated at once."""
        if self.newest.error:
            self._save_newest(BackupRecord())

    def _forget(self, keeps_claim: bool = False) -> None:
        self._on_forget()
        self._save_newest(BackupRecord())
        self.log.forget(keeps_claim)

    def _save_newest(self, newest: BackupRecord) -> None:
        if self.has_used_place:
            self._save_own(used_place=self.place)
        self._newest = newest
        self._state.put(BACKUP_KEY, newest)

    def _save_own(self, **changes: object) -> None:
        if (own := replace(self._own, **changes)) != self._own:
            self._own = own
            self._state.put(TIMELINE_KEY, own)
