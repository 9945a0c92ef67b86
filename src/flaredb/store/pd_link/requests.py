"""The core's calls to PD about single regions and the time. None is retried here: the core asks again."""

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

PdRequest = AskClock | AskSplit | AskTimestamp | CheckRegion | ReportSplit


async def ask(pd: Pd, request: PdRequest, submit: Callable[[Input], None]) -> None:
    """Call PD, and submit its answer."""
    with suppress(PdError):
        if isinstance(request, AskSplit):
            submit(await _split_ids(pd, request))
        elif isinstance(request, AskClock):
            submit(await _clock(pd, request))
        elif isinstance(request, CheckRegion):
            submit(await _checked(pd, request))
        elif isinstance(request, AskTimestamp):
            submit(TimestampGranted(request.number, *await pd.store_timestamp()))
        else:
            await pd.report_batch_split(request.regions)  # if this fails, region heartbeats report the same


async def _clock(pd: Pd, request: AskClock) -> ClockHeard:
    with suppress(PdError):
        return ClockHeard(await pd.compare_clocks(request.store_id, request.report))
    return ClockHeard()


async def _split_ids(pd: Pd, request: AskSplit) -> SplitIdsGranted:
    """A failure is an answer, too."""
    region = request.region
    try:
        ids = await pd.ask_batch_split(region, request.count, request.bounds)
        return SplitIdsGranted(region.id, region.epoch.version, tuple(ids))
    except PdError as error:
        return SplitIdsGranted(region.id, region.epoch.version, (), str(error))


async def _checked(pd: Pd, request: CheckRegion) -> RegionChecked:
    """The region as PD knows it, or else the one that holds its first key."""
    route = await pd.get_region_by_id(request.region_id)
    if route is not None:
        return RegionChecked(request.region_id, route.region)
    other = await pd.get_region(request.start_key)
    return RegionChecked(request.region_id, None, other.region if other is not None else None)
