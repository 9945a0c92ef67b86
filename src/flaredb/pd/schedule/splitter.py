"""Splits regions at given keys, and answers the caller when all splits are done or its time is up.

One order splits a region at many keys, up to a limit. The last part keeps the region's id and contains the remaining
keys, so the next order follows on that region's next report.
"""

from bisect import bisect_left
from collections.abc import Callable
from dataclasses import field
from typing import Any

from flaredb.model.bounds import bound_hash
from flaredb.model.ids import RegionId
from flaredb.model.limits import KEY_SIZE_BYTES_MAX
from flaredb.model.orders import SplitPolicy
from flaredb.pd.cluster.messages import Answer, Note, PdError, PdErrorKind
from flaredb.pd.cluster.region_tree import RegionRecord
from flaredb.pd.cluster.schedule_messages import SplitResult
from flaredb.pd.schedule.builder import Plan
from flaredb.pd.schedule.operator import Kind, Operator, Priority
from flaredb.pd.schedule.planning import operator_of
from flaredb.pd.schedule.steps import SplitRegion
from flaredb.pd.schedule.view import View
from flaredb.support.lazy_dataclasses import dataclass

DESC = "split-region"
KEYS_MAX = 10_000
KEYS_PER_ORDER_MAX = 256
ORDER_BYTES_MAX = 256 * 1024
JOBS_MAX = 64
LIFE_MS = 180_000
RETRY_MS = 1_000
_ENCODED_KEY_BYTES_MAX = KEY_SIZE_BYTES_MAX * 2
"""PD gets the keys of transactions in their encoded form, which is longer."""


@dataclass(slots=True, eq=False)
class Job:
    """One SplitRegions call. Invariant: open_keys has, ascending, the keys at which no known region begins yet."""

    keys_count: int
    open_keys: list[bytes]
    old_ids: set[RegionId]
    """Regions at the keys that existed before the call."""

    done_keys: list[bytes]
    answer_at_ms: int
    end_at_ms: int
    group: str | None
    """Group in which to scatter the new regions; None: do not scatter them."""

    token: Any = None
    is_parked: bool = False
    """True while a caller waits for the answer."""

    submitted: dict[RegionId, bool] = field(default_factory=dict)
    """New regions that were passed to the scatterer, and whether it accepted them."""

    def park(self, token: Any) -> None:
        """Let the caller wait for the answer."""
        self.token, self.is_parked = token, True


class Splitter:
    """Runs at most JOBS_MAX jobs. A job ends when all its splits are done or its time is over."""

    def __init__(self, view: View, scatter: Callable[[RegionId, str], bool]) -> None:
        self._view = view
        self._scatter = scatter
        self._jobs: list[Job] = []
        self._retry_at_ms = 0
        self.answers: list[Answer] = []
        """Answers that the core has not taken yet."""

    @property
    def next_due_ms(self) -> int | None:
        """When ``run`` must be called; None without jobs."""
        if not self._jobs:
            return None
        parked = [job.answer_at_ms for job in self._jobs if job.is_parked]
        return min([self._retry_at_ms, *parked])

    def submit(
        self, keys: tuple[bytes, ...], wait_ms: int, group: str | None, may_merge: bool = False
    ) -> SplitResult | Job:
        """Start to split, each time at the next lower key where a region may begin.

        Merges spare these bounds, also those that exist already, unless ``may_merge``.

        Returns the result if nothing is to be done, or the job that answers later.
        Errors: PdError INVALID_VALUE for invalid keys, UNKNOWN if too many jobs run.
        """
        asked = sorted(set(keys))
        self._check(asked)
        wanted = self._view.split_points(asked)
        now_ms = self._view.now_ms
        answer_at_ms = now_ms + min(max(wait_ms, 0), LIFE_MS)
        job = Job(len(wanted), wanted, set(), [], answer_at_ms, now_ms + LIFE_MS, group)
        for key in wanted:
            record = self._view.regions.by_key(key)
            if record is not None:
                job.old_ids.add(record.region.id)
                if record.region.start_key == key:  # regions meet here already: the one before is not new either
                    before = self._view.regions.before(key)
                    job.old_ids.update([before.region.id] if before else [])
        self._settle(job)
        if job.open_keys and len(self._jobs) >= JOBS_MAX:
            raise PdError(PdErrorKind.UNKNOWN, f"{JOBS_MAX} splits are in progress; wait for some to finish")
        if not may_merge:
            self._view.settings.kept_bounds.keep(wanted)
        if not job.open_keys:
            return self._result(job)
        self._jobs.append(job)
        self._order_all(job)
        self._retry_at_ms = min(self._retry_at_ms, now_ms + RETRY_MS) if len(self._jobs) > 1 else now_ms + RETRY_MS
        return job

    def on_split_begun(self, region_id: RegionId, bounds: tuple[int, ...]) -> None:
        """Take the hashes of the keys at which a store is about to split for another reason than size."""
        view = self._view
        operator = view.controller.running(region_id)
        if operator is not None and isinstance(operator.step, SplitRegion):
            if operator.priority < Priority.ADMIN:
                return  # a split by load, whose parts may merge again
            ordered = set(map(bound_hash, operator.step.keys))  # whoever named them has decided about them
            bounds = tuple(bound for bound in bounds if bound not in ordered)
        view.settings.kept_bounds.keep_hashes(bounds)

    def explain(self, region_id: RegionId, new_ids: list[RegionId], *, is_by_size: bool) -> Note:
        """Remember why a store splits the region, and return the line for the log."""
        operator = self._view.controller.running(region_id)
        cause = operator.cause if operator is not None and isinstance(operator.step, SplitRegion) else ""
        cause = "it had reached region-max-size or region-max-keys" if is_by_size else cause or "it was requested"
        self._view.splits.note_cause([region_id, *new_ids], cause)
        return Note("a split begins", (("region_id", region_id), ("reason", cause)))

    def on_region(self, record: RegionRecord) -> None:
        """Handle a new or changed region: it may begin at an open key, or contain further ones to split at."""
        for job in self._jobs:
            self._poll(job, record)

    def run(self) -> None:
        """Answer callers whose splits are done or whose time is up, and repeat orders that had no effect."""
        now_ms = self._view.now_ms
        retry = now_ms >= self._retry_at_ms
        if retry:
            self._retry_at_ms = now_ms + RETRY_MS
        for job in list(self._jobs):
            if retry and job.open_keys:
                self._settle(job)
                self._order_all(job)
            if job.is_parked and (not job.open_keys or now_ms >= job.answer_at_ms):
                self.answers.append(Answer(job.token, self._result(job)))
                job.is_parked, job.token = False, None
            if not job.open_keys or now_ms >= job.end_at_ms:
                self._submit_new(job)
                self._jobs.remove(job)

    def _check(self, keys: list[bytes]) -> None:
        if not keys or not keys[0]:
            raise PdError(PdErrorKind.INVALID_VALUE, "a split needs keys, none of them empty")
        if len(keys) > KEYS_MAX:
            raise PdError(PdErrorKind.INVALID_VALUE, f"{len(keys)} split keys are too many: at most {KEYS_MAX} a call")
        if max(map(len, keys)) > _ENCODED_KEY_BYTES_MAX:
            raise PdError(PdErrorKind.INVALID_VALUE, f"a split key has at most {_ENCODED_KEY_BYTES_MAX} bytes")

    def _settle(self, job: Job) -> None:
        """Move the keys at which a region begins now from open_keys to done_keys."""
        borders = {key for key in job.open_keys if self._is_border(key)}
        job.done_keys += sorted(borders)
        job.open_keys = [key for key in job.open_keys if key not in borders]

    def _is_border(self, key: bytes) -> bool:
        record = self._view.regions.by_key(key)
        return record is not None and record.region.start_key == key

    def _poll(self, job: Job, record: RegionRecord) -> None:
        start, end = record.region.start_key, record.region.end_key
        low = bisect_left(job.open_keys, start)
        if low < len(job.open_keys) and job.open_keys[low] == start:
            job.done_keys.append(job.open_keys.pop(low))
        high = bisect_left(job.open_keys, end) if end else len(job.open_keys)
        if low < high:
            self._order(record, job.open_keys[low:high])

    def _order_all(self, job: Job) -> None:
        index = 0
        while index < len(job.open_keys):
            record = self._view.regions.by_key(job.open_keys[index])
            if record is None:
                index += 1
                continue
            end = record.region.end_key
            high = bisect_left(job.open_keys, end) if end else len(job.open_keys)
            self._order(record, job.open_keys[index:high])
            index = max(high, index + 1)

    def _order(self, record: RegionRecord, keys: list[bytes]) -> None:
        if record.leader is None or not record.is_reported:
            return
        running = self._view.controller.running(record.region.id)
        if running is not None and running.priority >= Priority.ADMIN:
            return
        self._view.controller.add(split_operator(record, SplitPolicy.USEKEY, _portion(keys)), obey_limits=False)

    def _result(self, job: Job) -> SplitResult:
        new = self._new_ids(job)
        self._submit_new(job)
        took = sum(job.submitted.get(region_id, False) for region_id in new)
        scattered = 0 if job.group is None else (took * 100 // len(new) if new else 100)
        return SplitResult(len(job.done_keys) * 100 // job.keys_count, tuple(new), scattered)

    def _submit_new(self, job: Job) -> None:
        if job.group is None:
            return
        for region_id in self._new_ids(job):
            if not job.submitted.get(region_id, False):
                job.submitted[region_id] = self._scatter(region_id, job.group)

    def _new_ids(self, job: Job) -> list[RegionId]:
        """The regions next to the job's finished keys that did not exist before the call, by id."""
        found: set[RegionId] = set()
        for key in job.done_keys:
            for record in (self._view.regions.by_key(key), self._view.regions.before(key)):
                if record is not None:
                    found.add(record.region.id)
        return sorted(found - job.old_ids)


def split_operator(
    record: RegionRecord, policy: SplitPolicy, keys: tuple[bytes, ...] = (), priority: Priority = Priority.ADMIN
) -> Operator:
    """Make an operator that splits one region. Pre: with USEKEY, keys ascend and lie inside the region."""
    step = SplitRegion(record.region.start_key, record.region.end_key, policy, keys, record.heard_at_ms)
    kind = Kind.SPLIT | Kind.ADMIN if priority == Priority.ADMIN else Kind.SPLIT
    return operator_of(record, DESC, Plan((step,), kind, str(step)), priority)


def _portion(keys: list[bytes]) -> tuple[bytes, ...]:
    """As many of the first keys as fit into one order."""
    size_bytes = 0
    for count, key in enumerate(keys[:KEYS_PER_ORDER_MAX]):
        size_bytes += len(key)
        if count and size_bytes > ORDER_BYTES_MAX:
            return tuple(keys[:count])
    return tuple(keys[:KEYS_PER_ORDER_MAX])
