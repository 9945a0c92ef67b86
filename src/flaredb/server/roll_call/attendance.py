"""Turns a roll call's outcomes into facts: which servers run, what each reports, and which addresses fail. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from flaredb.server.roll_call.leader import Outcome
from flaredb.status.clients import printable
from flaredb.status.facts import Reach, Unready
from flaredb.wire.roll_call import Failure, Report

STORE_SETTINGS = ("advertise-addr", "advertise-peer-addr")
MEMBER_SETTINGS = ("advertise-client-urls", "advertise-peer-urls")
REASON_CHARACTERS_MAX = 200


@dataclass(slots=True)
class Attendance:
    """What the servers say right now, by id. Of one that is not listed, only its heartbeats are known."""

    reach: dict[int, Reach] = field(default_factory=dict)
    unheard: dict[int, frozenset[int]] = field(default_factory=dict)
    """For each store that has reported, the stores that it misses."""

    unheard_members: dict[int, frozenset[str]] = field(default_factory=dict)
    lacking: dict[int, frozenset[int]] = field(default_factory=dict)
    """The regions of which a store should have a sound replica, and has none."""

    behind: dict[int, set[int]] = field(default_factory=dict)
    """The regions in which a store has not caught up, as it or their leader says."""

    unready: list[Unready] = field(default_factory=list)
    has_raw: bool = False


def attendance_of(outcomes: Sequence[Outcome], names: Mapping[int, str]) -> Attendance:
    """The facts of a roll call. ``names`` has PD's members by id."""
    stores = {each.target.server.id: each for each in outcomes if not each.target.server.is_member}
    members = {each.target.server.id: each for each in outcomes if each.target.server.is_member}
    members = {key: each for key, each in members.items() if key in names}
    found = Attendance(unready=_failed_addresses(stores, members, names))
    reports = {key: each.report for key, each in stores.items() if each.report}
    heard = set[int]().union(*(report.heard for report in reports.values()))
    missed = set[int]().union(*(report.unheard for report in reports.values()))
    found.reach = {key: _reach(each, key in heard, key in missed) for key, each in stores.items()}
    for key, report in sorted(reports.items()):
        _note_store(found, key, report, stores[key].lacking_regions)
    for key, each in members.items():
        if each.report:
            _note_member(found, key, each.report, names)
    return found


def _note_store(found: Attendance, store_id: int, report: Report, lacking: Sequence[int]) -> None:
    found.unheard[store_id] = frozenset(report.unheard)
    found.lacking[store_id] = frozenset(lacking)
    found.behind.setdefault(store_id, set()).update(report.behind_regions)
    for region_id, follower_id in report.lagging:
        found.behind.setdefault(follower_id, set()).add(region_id)
    if report.is_stopping:
        found.unready.append(Unready(store_id))
    found.has_raw |= report.has_raw


def _note_member(found: Attendance, member_id: int, report: Report, names: Mapping[int, str]) -> None:
    found.unheard_members[member_id] = frozenset(names[other] for other in report.unheard if other in names)
    found.unready += (Unready(member=names[other]) for _, other in report.lagging if other in names)
    if report.is_stopping or report.behind_regions:
        found.unready.append(Unready(member=names[member_id]))


def _reach(outcome: Outcome, is_heard: bool, is_missed: bool) -> Reach:
    """A store runs if anybody hears it. A firewall may cause silence, and a refusal by a store that is connected."""
    if outcome.failure is None or outcome.answers_peers or is_heard:
        return Reach.ANSWERS
    if outcome.failure.kind == "refused" and not outcome.is_connected:
        return Reach.GONE
    return Reach.SILENT if is_missed else Reach.UNKNOWN


def _failed_addresses(
    stores: Mapping[int, Outcome], members: Mapping[int, Outcome], names: Mapping[int, str]
) -> list[Unready]:
    """Each address once, with the first server for which it has failed."""
    callers = {f"store {key}": each for key, each in stores.items()}
    callers |= {f"PD's member {names[key]}": each for key, each in members.items()}
    failures: list[tuple[str, Outcome, Failure]] = [
        ("PD's leader", each, each.failure) for each in callers.values() if each.failure
    ]
    failures += [(name, at, failure) for name, at in callers.items() if at.report for failure in at.report.failures]
    found: dict[tuple[int, str], Unready] = {}
    for caller, outcome, failure in failures:
        target = failure.target
        is_member = target.server.is_member or outcome.target.server.is_member  # a member tries only members
        if (target.server.id, target.address) in found or (is_member and target.server.id not in names):
            continue
        setting = target.setting or (MEMBER_SETTINGS if is_member else STORE_SETTINGS)[target.is_peer_address]
        server = (0, names[target.server.id]) if is_member else (target.server.id, "")
        reason = printable(failure.reason[:REASON_CHARACTERS_MAX])  # it may quote a foreign server
        found[target.server.id, target.address] = Unready(*server, setting, target.address, caller, reason)
    return list(found.values())
