"""Which processes have a wrong clock, as PD's leader sees it."""

from flaredb.model.clocks import ClusterClock
from flaredb.pd_member.member import PdMember
from flaredb.status.facts import WrongClock


def wrong_clocks(member: PdMember, clock: ClusterClock | None) -> tuple[WrongClock, ...]:
    """Without a majority, ``compared_with`` names the leader, whose clock may be the wrong one."""
    if clock is None or not clock.is_known:
        return ()
    names = {record.id: record.name for record in member.members()}
    leader = f"PD member {member.me.name}"
    errors_ms = {
        f"store {number}" if kind == "store" else f"PD member {names.get(number) or number}": error_ms
        for (kind, number), error_ms in sorted(clock.errors_ms().items())
    }
    if clock.own_error_ms:
        errors_ms[leader] = clock.own_error_ms
    compared_with = "" if clock.is_agreed else leader
    return tuple(WrongClock(process, error_ms / 1_000, compared_with) for process, error_ms in errors_ms.items())
