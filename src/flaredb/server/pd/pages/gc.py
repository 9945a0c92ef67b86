"""Pages about old data: the safe point of garbage collection, the barriers that hold it back, and backups."""

import re
import time
from collections.abc import Iterator

import msgspec
from aiohttp import web

from flaredb.model.restores import ANCESTORS_MAX
from flaredb.pd.cluster.gc import FOREVER_S, GC_WORKER
from flaredb.pd.cluster.messages import (
    EndGcBarrier,
    GcBarrier,
    GcState,
    GetGcState,
    GetVersionGaps,
    NoteRestore,
    RaiseTimestamps,
    ReportBackup,
    ReportHistory,
    ReportLog,
    SetVersionGaps,
)
from flaredb.server.pd.pages import bodies
from flaredb.server.pd.pages.answers import API, Ask, json_answer, not_found
from flaredb.wire.pd_states import HistoryReport, LogReport


class GcPages:
    """One method per page. PD calls barriers service safe points."""

    def __init__(self, ask: Ask) -> None:
        self._ask = ask

    def routes(self) -> Iterator[web.RouteDef]:
        """All routes."""
        yield web.get(f"{API}/gc/safepoint", self.safe_points)
        yield web.delete(f"{API}/gc/safepoint/{{name}}", self.delete)
        yield web.get(f"{API}/min-resolved-ts", self.resolved)
        yield web.post(f"{API}/backups", self.report_backup)
        yield web.post(f"{API}/backups/history", self.report_history)
        yield web.post(f"{API}/backups/log", self.report_log)
        yield web.post(f"{API}/backups/restore", self.prepare_restore)
        yield web.post(f"{API}/backups/restores", self.note_restore)
        yield web.get(f"{API}/backups/gaps", self.gaps)
        yield web.post(f"{API}/backups/gaps", self.set_gaps)

    async def safe_points(self, _request: web.Request) -> web.Response:
        """The GC safe point, and the barriers. The txn safe point is shown as that of gc_worker, as in PD."""
        state: GcState = await self._ask(GetGcState())
        barriers = [GcBarrier(GC_WORKER, state.txn_safe_point, FOREVER_S), *state.barriers]
        now_s = int(time.time())
        return json_answer(
            {
                "service_gc_safe_points": [
                    {
                        "service_id": barrier.name.decode(errors="replace"),
                        "expired_at": min(FOREVER_S, now_s + barrier.ttl_s),
                        "safe_point": barrier.ts,
                    }
                    for barrier in barriers
                ],
                "min_service_gc_safe_point": min(barrier.ts for barrier in barriers),
                "gc_safe_point": state.gc_safe_point,
                **({"client_collects_until": state.client_until_ms // 1_000} if state.client_until_ms else {}),
            }
        )

    async def delete(self, request: web.Request) -> web.Response:
        """Delete a barrier for good."""
        name = request.match_info["name"]
        if await self._ask(EndGcBarrier(name.encode())) is None:
            return not_found(f'there is no barrier "{name}"')
        return json_answer("Delete service GC safepoint successfully.")

    async def report_backup(self, request: web.Request) -> web.Response:
        """Take note of a complete backup of all data: {"timestamp": 4711}. Not in PD."""
        timestamp = bodies.id_in(await bodies.read_object(request), "timestamp")
        await self._ask(ReportBackup(timestamp))
        return json_answer("The backup is noted.")

    async def report_history(self, request: web.Request) -> web.Response:
        """Take note of a backup that is about to be published, of a fork, or of ancestors. Not in PD."""
        try:
            report = msgspec.convert(await bodies.read_object(request), HistoryReport)
        except msgspec.ValidationError as error:
            raise bodies.BadRequest(str(error)) from error
        if not 0 <= report.claim < 1 << 63 or not report.forked_place.isprintable():
            raise bodies.BadRequest("claim must be a timestamp, and forked_place printable")
        for each in report.ancestors:
            _check_keys(each.start_key, each.end_key)
            is_sound = all(0 <= number < 1 << 64 for number in each[:3]) and each.backup_id.isprintable()
            if not is_sound or len(report.ancestors) > ANCESTORS_MAX:
                raise bodies.BadRequest(
                    f"name at most {ANCESTORS_MAX} ancestors, by unsigned numbers and a backup's id"
                )
        await self._ask(ReportHistory(report))
        return json_answer("It is noted.")

    async def report_log(self, request: web.Request) -> web.Response:
        """Take note of how far the continuous backup has come, and say what is known of it. Not in PD."""
        try:
            report = msgspec.convert(await bodies.read_object(request), LogReport)
        except msgspec.ValidationError as error:
            raise bodies.BadRequest(str(error)) from error
        if not all(0 <= ts < 1 << 63 for ts in (report.claimed_ts, report.written_ts)):
            raise bodies.BadRequest("claimed_ts and written_ts must be timestamps")
        return json_answer(msgspec.structs.asdict(await self._ask(ReportLog(report))))

    async def prepare_restore(self, request: web.Request) -> web.Response:
        """Raise the timestamps above that of a backup: {"timestamp": 4711}, and its "offset_ms" if any. Not in PD."""
        body = await bodies.read_object(request)
        offset_ms = bodies.id_in(body, "offset_ms") if "offset_ms" in body else 0
        await self._ask(RaiseTimestamps(bodies.id_in(body, "timestamp"), offset_ms))
        return json_answer("Timestamps are above the backup's.")

    async def note_restore(self, request: web.Request) -> web.Response:
        """Take note that a restore begins or is over: {"restore": ["61", "62", ...], "is_over": false}. Not in PD."""
        try:
            call = msgspec.convert(await bodies.read_object(request), NoteRestore)
        except msgspec.ValidationError as error:
            raise bodies.BadRequest(str(error)) from error
        if call.restore:
            _check_keys(*call.restore[:2])
            if not re.fullmatch("[ -~]{0,200}", call.restore.source + call.restore.marker):
                raise bodies.BadRequest("write the source and the marker in at most 200 printable ASCII characters")
        return json_answer(await self._ask(call))

    async def gaps(self, _request: web.Request) -> web.Response:
        """The versions that restores have removed: [[start_key, end_key, since, until], ...]. Not in PD."""
        return json_answer(await self._ask(GetVersionGaps()))

    async def set_gaps(self, request: web.Request) -> web.Response:
        """Replace those of a range: {"start_key": "61", "end_key": "62", "gaps": [...]}. Not in PD."""
        try:
            call = msgspec.convert(await bodies.read_object(request), SetVersionGaps)
        except msgspec.ValidationError as error:
            raise bodies.BadRequest(str(error)) from error
        _check_keys(call.start_key, call.end_key, *(key for gap in call.gaps for key in gap[:2]))
        if not all(0 <= timestamp < 2**64 for gap in call.gaps for timestamp in gap[2:]):
            raise bodies.BadRequest("write timestamps as unsigned 64-bit numbers")
        await self._ask(call)
        return json_answer("The gaps are noted.")

    async def resolved(self, _request: web.Request) -> web.Response:
        """Up to which timestamp followers can serve reads: none, as in a PD that does not collect it."""
        return json_answer({"min_resolved_ts": 0, "is_real_time": False, "persist_interval": "0s"})


def _check_keys(*keys: str) -> None:
    if not all(re.fullmatch("(?:[0-9a-f]{2})*", key) for key in keys):
        raise bodies.BadRequest("write keys in lower-case hexadecimal")
