"""Sentences about damaged stores."""

import time
from collections.abc import Iterable

from flaredb.model.damage import Damage
from flaredb.status.words import named


def still_damaged(records: Iterable[Damage]) -> set[int]:
    """The stores whose damage has not healed."""
    return {damage.store_id for damage in records if not damage.healed_ms}


def damage_troubles(records: Iterable[Damage]) -> list[str]:
    """A clause for the verdict, if any damage has not healed."""
    stores = still_damaged(records)
    return [f"data is damaged on {named('store', stores)}"] if stores else []


def damage_found(damage: Damage) -> str:
    """What has happened, as a sentence without its full stop."""
    when = time.strftime("%Y-%m-%d %H:%M UTC", time.gmtime(damage.found_ms / 1000))
    return f"Store {damage.store_id} at {damage.address} found damaged data on {when} ({damage.reason})"


def damage_advice(damage: Damage) -> str:
    """The next step. It never costs data."""
    if damage.healed_ms:
        return (
            "the damage has healed; check that disk, and once the cluster is healthy, delete any damaged-* folder in "
            "its data directory, unless it has a file UNVERIFIED or an unsafe recovery has lost rows"
        )
    if damage.obstacle:
        return f"keep the data directory of store {damage.store_id}, because {damage.obstacle}"
    return f"store {damage.store_id} is being replaced; if its process has exited, start it again"
