"""The core's calls to PD about single regions and the time. None is retried here: the core asks again."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from flaredb.model.pd_errors import PdError
from flaredb.store.messages import (
    AskClock,
    AskSplit,
    AskTimestamp,
    CheckRegion,
    ClockHeard,
    Input,
    RegionChecked,
    ReportSplit,
    SplitIdsGranted,
    TimestampGranted,
)
from flaredb.store.pd_link.ports import Pd

Question = AskClock | AskSplit | AskTimestamp | CheckRegion | ReportSplit


async def ask(pd: Pd, question: Question, submit: Callable[[Input], None]) -> None:
    """Call PD, and submit its answer."""
    with suppress(PdError):
        if isinstance(question, AskSplit):
            submit(await _split_ids(pd, question))
        elif isinstance(question, AskClock):
            submit(await _clock(pd, question))
        elif isinstance(question, CheckRegion):
            submit(await _checked(pd, question))
        elif isinstance(question, AskTimestamp):
            submit(TimestampGranted(question.number, *await pd.store_timestamp()))
        else:
            await pd.report_batch_split(question.regions)  # if this fails, region heartbeats report the same


async def _clock(pd: Pd, question: AskClock) -> ClockHeard:
    with suppress(PdError):
        return ClockHeard(await pd.compare_clocks(question.store_id, question.report))
    return ClockHeard()


async def _split_ids(pd: Pd, question: AskSplit) -> SplitIdsGranted:
    """A failure is an answer, too."""
    region = question.region
    try:
        ids = await pd.ask_batch_split(region, question.count, question.bounds)
        return SplitIdsGranted(region.id, region.epoch.version, tuple(ids))
    except PdError as error:
        return SplitIdsGranted(region.id, region.epoch.version, (), str(error))


async def _checked(pd: Pd, question: CheckRegion) -> RegionChecked:
    """The region as PD knows it, or else the one that holds its first key."""
    route = await pd.get_region_by_id(question.region_id)
    if route is not None:
        return RegionChecked(question.region_id, route.region)
    other = await pd.get_region(question.start_key)
    return RegionChecked(question.region_id, None, other.region if other is not None else None)
