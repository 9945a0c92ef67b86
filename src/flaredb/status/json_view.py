"""The whole state of a cluster as JSON: what ``flaredb status`` and ``top`` print, and PD's console shows."""

import time
from collections.abc import Mapping
from dataclasses import asdict
from typing import Any

from flaredb.status.contention import contention_json
from flaredb.status.facts import ClusterFacts, PdMemberFacts, StoreFacts
from flaredb.status.failure_domains import Survival
from flaredb.status.machines import machine_of
from flaredb.status.poller import View
from flaredb.status.series import Rates
from flaredb.status.store_rows import Row, machine_rows
from flaredb.status.verdict import Verdict, store_state
from flaredb.status.zones import drain_warnings


def json_view(facts: ClusterFacts | None, verdict: Verdict) -> dict[str, Any]:
    """The whole result. Names carry their units. ``facts`` is None if PD did not answer."""
    facts, counts = facts or ClusterFacts((), ()), verdict.counts
    warnings = drain_warnings(facts)
    return {
        "verdict": verdict.level.name.lower(),
        "sentence": verdict.sentence,
        "survives": {
            "store_failures": verdict.survives,
            "why": verdict.survives_sentence,
            **_survival("host", verdict.hosts),
            **_survival("zone", verdict.zones),
        },
        "regions": {
            "all": counts.all,
            "without_majority": counts.without_majority,
            "without_leader": counts.without_leader,
            "short_of_replicas": counts.short,
            "lagging": counts.lagging,
        },
        "moving": {
            "regions": verdict.moving,
            "sentence": verdict.moving_sentence,
            "remaining_s": None if verdict.remaining_s is None else round(verdict.remaining_s, 1),
            "operators": [asdict(move) for move in facts.moves],
        },
        "pd": {
            "survives": verdict.pd_sentence,
            "members": [_member(member) for member in facts.pd_members],
        },
        "backups": {"sentence": verdict.backup_sentence, **asdict(facts.backups)},
        "late_holds": [hold._asdict() for hold in facts.holds if hold.is_late],
        "notes": list(verdict.notes),
        "untried_addresses": list(facts.untried_addresses),
        "stores": [_store(store, verdict, warnings) for store in facts.stores],
        "wrong_clocks": [asdict(clock) for clock in facts.wrong_clocks],
        "timestamps_ahead_seconds": facts.timestamps_ahead_s,
        "damage": [each._asdict() for each in facts.damage],
        "machines": [_machine(row) for row in machine_rows(facts, verdict, {})],
    }


def json_of_view(view: View) -> dict[str, Any]:
    """The view in the form of ``flaredb status -o json``, plus stores' rates (or null), clients and contended keys."""
    found = json_view(view.facts, view.verdict)
    for store in found["stores"]:
        known = view.rates.get(store["id"])
        store["rates"] = None if known is None else rates_json(known)
    found["machines"] = [
        {**_machine(row), "rates": rates_json(row.rates) if row.rates else None}
        for row in (machine_rows(view.facts, view.verdict, view.rates) if view.facts else ())
    ]
    found["clients"] = [asdict(load) for load in view.clients]
    found["contention"] = [contention_json(each) for each in view.contention]
    found["at"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(view.at_s))
    return found


def _survival(kind: str, found: Survival) -> dict[str, Any]:
    return {f"{kind}_failures": found.failures, f"{kind}_why": found.sentence, f"{kind}s_needed": list(found.needed)}


def _member(member: PdMemberFacts) -> dict[str, Any]:
    return {"name": member.name, "health": member.is_well, **({"zone": member.zone} if member.zone else {})}


def _store(store: StoreFacts, verdict: Verdict, warnings: Mapping[int, str]) -> dict[str, Any]:
    return {
        "id": store.id,
        "address": store.address,
        "state": store.state,
        "condition": store_state(store, verdict),
        "answers": {"answers": True, "gone": False}.get(store.reach),
        "serves": store.id not in verdict.gone,
        "silent_s": round(store.silent_s, 1) if store.silent_s < 1e8 else None,
        "leaders": store.leaders,
        "regions": store.regions,
        "lagging": store.pending,
        "size_mib": store.size_mib,
        "available_bytes": store.available_bytes,
        "capacity_bytes": store.capacity_bytes,
        "version": store.version,
        "zone": store.zone,
        "drain_warning": warnings.get(store.id, ""),
        "space": store.space,
        "machine": machine_of(store),
    }


def _machine(row: Row) -> dict[str, Any]:
    total = row.facts
    return {
        "name": total.address,
        "condition": row.state,
        "store_ids": [store.facts.id for store in row.stores],
        "outlier_ids": [store.facts.id for store in row.stores if store.urgency],
        "leaders": total.leaders,
        "regions": total.regions,
        "lagging": total.pending,
        "size_mib": total.size_mib,
        "available_bytes": total.available_bytes,
        "capacity_bytes": total.capacity_bytes,
        "space": total.space,
    }


def rates_json(known: Rates) -> dict[str, Any]:
    """A store's activity; the names carry the units."""
    return {
        "reads_per_s": round(known.reads_per_s, 1),
        "writes_per_s": round(known.writes_per_s, 1),
        "failures_per_s": round(known.failures_per_s, 1),
        "bytes_read_per_s": _rounded(known.bytes_read_per_s),
        "bytes_written_per_s": _rounded(known.bytes_written_per_s),
        "p99_ms": _rounded(known.p99_s, 1_000),
        "sync_ms": _rounded(known.sync_s, 1_000),
        "cpu_share": _rounded(known.cpu_share),
        "memory_bytes": round(known.memory_bytes),
        "refusals_per_s": round(known.refusals_per_s, 1),
    }


def _rounded(value: float | None, times: float = 1) -> float | None:
    return None if value is None else round(value * times, 3)
