"""What there is to say about wrong clocks. Pure."""

from collections.abc import Sequence
from dataclasses import replace

from flaredb.status.facts import ClusterFacts, WrongClock
from flaredb.status.machines import findings
from flaredb.status.words import NAMED_MAX, ago, count

SET_CLOCK = "set the clock of that machine, and keep it synchronised with NTP (timedatectl set-ntp true, or chrony)"


def clock_troubles(facts: ClusterFacts) -> list[str]:
    """Parts of a sentence, such as "the clock of store 2 is 3 h ahead"."""
    wrong = {clock.process: clock for clock in facts.wrong_clocks}
    of_stores = {store: clock for store in facts.stores if (clock := wrong.pop(f"store {store.id}", None))}
    clocks = [replace(of_stores[stores[0]], process=who) for who, stores in findings(facts, of_stores)]
    clocks += wrong.values()
    more = len(clocks) - NAMED_MAX
    return [*map(_trouble, clocks[:NAMED_MAX]), *([f"the same goes for {count(more, 'more clock')}"] * (more > 0))]


def clock_note(clocks: Sequence[WrongClock]) -> str:
    """What follows from wrong clocks, and what to do; "" if there are none."""
    if not clocks:
        return ""
    if clocks[0].compared_with:
        return f"No majority shows which clock is wrong, so values expire late. Find it with `date`, {SET_CLOCK}."
    return f"Expiry and timestamps follow the other clocks, but a second wrong one may outvote them: {SET_CLOCK}."


def offset_note(ahead_s: float) -> str:
    """What it means that timestamps are ahead of the cluster time."""
    return (
        f"Timestamps are {ago(round(ahead_s * 1.001))} ahead of the clock: it was set back, PD was rebuilt, or a "
        "backup with such timestamps was restored. Values still expire on time, and the difference slowly shrinks."
    )


def _trouble(clock: WrongClock) -> str:
    side = "ahead" if clock.ahead_s > 0 else "behind"
    if clock.compared_with:
        side += f"{' of' if clock.ahead_s > 0 else ''} that of {clock.compared_with}"
    # Measured errors are lower bounds, and would show two days as 47 h.
    return f"the clock of {clock.process} is {ago(round(abs(clock.ahead_s) * 1.001))} {side}"
