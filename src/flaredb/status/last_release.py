"""The verdict during a rolling upgrade, while PD's leader runs 0.11 and serves no record of health.

That leader judges the cluster itself for its console, so that verdict is passed on.
"""

import time
from typing import Any

from flaredb.model.releases import UPGRADE_ADVICE, is_too_old
from flaredb.status.facts import NEVER_S, BackupFacts, ClusterFacts, Move, PdMemberFacts, Reach, StoreFacts
from flaredb.status.failure_domains import Survival
from flaredb.status.pd_http import NO_SUCH_PAGE, OVERVIEW, Pd, PdRefused
from flaredb.status.verdict import Level, RegionCounts, Verdict, too_old

NO_HEALTH = (
    f"this PD reports no health. If it is TiKV's, use pd-ctl. If it is FlareDB's, it is too old: {UPGRADE_ADVICE}"
)
POLLS_MAX, POLL_S = 150, 0.2
_SAME_NAMES = ("id", "address", "state", "leaders", "regions", "size_mib", "available_bytes", "capacity_bytes")


def own_verdict(pd: Pd) -> tuple[ClusterFacts, Verdict]:
    """The leader's verdict, and the facts that it lists. Errors: PdUnreachable, PdRefused."""
    view = _fresh_view(pd)
    survives, moving, backups = view["survives"], view["moving"], view["backups"]
    facts = ClusterFacts(
        stores=tuple(map(_store, view["stores"])),
        regions=(),
        moves=tuple(Move(**each) for each in moving["operators"]),
        pd_members=tuple(PdMemberFacts(each["name"], each["health"]) for each in view["pd"]["members"]),
        backups=BackupFacts(**{name: value for name, value in backups.items() if name != "sentence"}),
    )
    level, sentence = Level[view["verdict"].upper()], view["sentence"]
    if level == Level.HEALTHY and (trouble := too_old(facts)):
        level, sentence = Level.DEGRADED, f"Degraded: after its upgrade, {trouble}: {UPGRADE_ADVICE}."
    hosts, zones = (
        Survival(survives[f"{kind}_failures"], tuple(survives[f"{kind}s_needed"]), survives[f"{kind}_why"])
        for kind in ("host", "zone")
    )
    return facts, Verdict(
        level=level,
        sentence=sentence,
        survives=survives["store_failures"],
        survives_sentence=survives["why"],
        moving=moving["regions"],
        moving_sentence=moving["sentence"],
        remaining_s=moving["remaining_s"],
        counts=RegionCounts(*view["regions"].values()),
        notes=(*view["notes"], f"PD's leader runs FlareDB {view['release']}, and this is its own verdict."),
        gone=frozenset(each["id"] for each in view["stores"] if not each["serves"]),
        pd_sentence=view["pd"]["survives"],
        backup_sentence=backups["sentence"],
        hosts=hosts,
        zones=zones,
    )


def _fresh_view(pd: Pd) -> Any:
    """PD renews the view every few seconds. Only the third is sure to have begun after this call."""
    seen = set()
    for _ in range(POLLS_MAX):
        try:
            view = pd.get(OVERVIEW)
        except PdRefused as refused:
            raise PdRefused(refused.status, NO_HEALTH if refused.status in NO_SUCH_PAGE else str(refused)) from refused
        if is_too_old(view.get("release", "")):
            raise PdRefused(404, NO_HEALTH)
        seen.add(view["at"])
        if len(seen) == 3:
            return view
        time.sleep(POLL_S)  # noqa: TID251  # between the polls of a bounded loop
    raise PdRefused(503, "PD's leader has not renewed its verdict in time")


def _store(found: dict[str, Any]) -> StoreFacts:
    return StoreFacts(
        **{name: found[name] for name in (*_SAME_NAMES, "version", "zone", "space")},
        reach={True: Reach.ANSWERS, False: Reach.GONE, None: Reach.UNKNOWN}[found["answers"]],
        silent_s=NEVER_S if found["silent_s"] is None else found["silent_s"],
        pending=found["lagging"],
        host=found["machine"].removesuffix(f" in {found['zone']}"),
    )
