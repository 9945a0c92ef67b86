"""What a damaged store tells PD, and what PD keeps of it (docs/design/disks.md#damage)."""

from typing import NamedTuple

REPORT_DAMAGE = "/flaredb.PdDamage/Report"
"""The request is a DamageReport as a record. The response is what the store must wait for; "": it has clearance."""

SOUND = "a check has found no damage"
"""The obstacle in the report of a repair that ends all damage of the store."""


class DamageReport(NamedTuple):
    """A store repeats it every few seconds, for as long as it is damaged."""

    cluster_id: int
    store_id: int
    reason: str
    obstacle: str
    """Why the store cannot be replaced now; "": it asks for the clearance."""
    is_repaired: bool = False
    """A replica was rebuilt, and nothing else is to be done."""


class Damage(NamedTuple):
    """PD's record of a damaged store. Times are Unix milliseconds."""

    store_id: int
    address: str
    reason: str
    found_ms: int
    obstacle: str
    """Why the store is not being replaced; "": it has the clearance."""
    healed_ms: int = 0
