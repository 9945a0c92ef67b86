"""Judges PD's members: which are missing, and how many more may fail. Pure."""

from collections.abc import Sequence

from flaredb.status.facts import PdMemberFacts
from flaredb.status.words import count

RESTORE_MAJORITY = (
    "more than half of its members must run and reach each other, so start the missing ones; only if their data is "
    "permanently lost, see flaredb pd recover --help"
)


def missing(members: Sequence[PdMemberFacts]) -> list[str]:
    """Names of the members that do not answer, unless it is known that they wait for their disks."""
    return [member.name for member in members if not member.is_well and not member.is_slow]


def pd_survives(members: Sequence[PdMemberFacts]) -> int:
    """Number of further members that may fail while PD keeps serving."""
    voters = [member for member in members if not member.is_learner]
    well = sum(member.is_sound for member in voters)
    return max(well - (len(voters) // 2 + 1), 0)


def pd_sentence(members: Sequence[PdMemberFacts], is_replicated: bool = False) -> str:
    """What PD survives. For a single member that goes without saying, unless the regions are replicated."""
    if len(members) < 2:
        return (
            "PD survives no failure: it has a single member; 3 would survive one." if members and is_replicated else ""
        )
    left, gone = pd_survives(members), missing(members)
    joining = [member.name for member in members if member.is_learner]
    voters = len(members) - len(joining)
    needed = f"{voters // 2 + 1} of its {voters} members are needed"
    if joining:
        needed = f"it needs {voters // 2 + 1} of {count(voters, 'voting member')}, until {', '.join(joining)} can vote"
    if gone:
        who = f"PD's {'member' if len(gone) == 1 else 'members'} {', '.join(gone)} {'does' if len(gone) == 1 else 'do'}"
        more = f"only the failure of {count(left, 'other')}" if left else "no other failure"
        return f"{who} not answer. PD survives {more}: {needed}."
    if not left and any(member.is_slow for member in members):
        return f"PD survives no failure without waiting for a slow disk: {needed}."
    if not left and any(member.is_weak and not member.is_learner for member in members):
        return f"PD may survive no failure, because not all members are ready and reach each other: {needed}."
    if not left:
        return f"PD survives no failure: {needed}{'' if joining else '; 3 members would survive one'}."
    return f"PD survives the failure of any {count(left, 'member')}: {needed}."


def restart_pd(names: Sequence[str]) -> str:
    """What to do about members that do not answer."""
    return (
        f"start {', '.join(names)} again with its data directory; if its disk is lost, flaredb ctl member delete name "
        f"{names[0]}, and start a new one with --join"
    )
