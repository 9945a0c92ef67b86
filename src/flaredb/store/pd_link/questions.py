"""The core's calls to PD about single regions. None is retried here: the core asks again if it gets no answer."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from flaredb.model.pd_errors import PdError
from flaredb.store.messages import (
    AskSplit,
    AskTimestamp,
    CheckRegion,
    Input,
    RegionChecked,
    ReportSplit,
    SplitIdsGranted,
    TimestampGranted,
)
from flaredb.store.pd_link.ports import Pd

Question = AskSplit | AskTimestamp | CheckRegion | ReportSplit


async def ask(pd: Pd, question: Question, submit: Callable[[Input], None]) -> None:
    """Call PD, and submit its answer."""
    with suppress(PdError):
        if isinstance(question, AskSplit):
            submit(await _split_ids(pd, question))
        elif isinstance(question, CheckRegion):
            submit(await _checked(pd, question))
        elif isinstance(question, AskTimestamp):
            submit(TimestampGranted(question.region_id, question.term, await pd.min_ts(), await pd.gc_safe_point()))
        else:
            await pd.report_batch_split(question.regions)  # if this fails, region heartbeats report the same


async def _split_ids(pd: Pd, question: AskSplit) -> SplitIdsGranted:
    """A failure is an answer, too."""
    region = question.region
    try:
        return SplitIdsGranted(region.id, region.epoch.version, tuple(await pd.ask_batch_split(region, question.count)))
    except PdError as error:
        return SplitIdsGranted(region.id, region.epoch.version, (), str(error))


async def _checked(pd: Pd, question: CheckRegion) -> RegionChecked:
    """The region as PD knows it, or else the one that holds its first key."""
    route = await pd.get_region_by_id(question.region_id)
    if route is not None:
        return RegionChecked(question.region_id, route.region)
    other = await pd.get_region(question.start_key)
    return RegionChecked(question.region_id, None, other.region if other is not None else None)
